// Accounts that transfer money to one another. Amounts are in cents.
package main

import (
	_ "embed"
	"errors"
	"math"

	granary "bank/sdk"
)

//go:embed bank.go
var source string

// Bank is one account for each key.
type Bank struct {
	Cents uint64
	// What left for accounts that may or may not have got it.
	CentsInDoubt uint64
}

var (
	invalidAmount = &granary.Error{
		Status: 422, Message: "The amount must be positive and must not overflow the balance.", Value: "InvalidAmount",
	}
	sameAccount = &granary.Error{Status: 422, Message: "Cannot transfer to the same account.", Value: "SameAccount"}
)

// InsufficientFunds is an error's value.
type InsufficientFunds struct {
	Balance uint64 `json:"balance"`
}

// Deposit adds to the balance and returns the new one.
func (b *Bank) Deposit(amount uint64) (uint64, error) {
	if amount == 0 || amount > math.MaxUint64-b.Cents {
		return 0, invalidAmount
	}
	b.Cents += amount
	return b.Cents, nil
}

// Withdraw takes from the balance and returns the new one.
func (b *Bank) Withdraw(amount uint64) (uint64, error) {
	if amount == 0 {
		return 0, invalidAmount
	}
	if amount > b.Cents {
		value := map[string]any{"InsufficientFunds": InsufficientFunds{b.Cents}}
		return 0, &granary.Error{Status: 409, Message: "Insufficient funds.", Value: value}
	}
	b.Cents -= amount
	return b.Cents, nil
}

// Balance gives the balance.
func (b Bank) Balance() uint64 {
	return b.Cents
}

// InDoubt says the total of transfers whose outcome is unknown.
func (b Bank) InDoubt() uint64 {
	return b.CentsInDoubt
}

// Transfer moves money to another account and returns what's left here.
func (b *Bank) Transfer(to string, amount uint64) (uint64, error) {
	if to == granary.Key {
		return 0, sameAccount
	}
	// The money leaves first: this account answers to nobody until its turn ends, and can put it back.
	if _, err := b.Withdraw(amount); err != nil {
		return 0, err
	}
	_, err := granary.Call[uint64]("bank", to, "deposit", amount)
	var failure *granary.CallError
	if errors.As(err, &failure) && failure.InDoubt() {
		b.CentsInDoubt += amount // It may have arrived: put back, it would be there twice.
	} else if err != nil {
		b.Cents += amount
	}
	return b.Cents, err
}

func init() { granary.Serve(&Bank{}, source) }

func main() {}
