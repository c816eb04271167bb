// Accounts that transfer money to one another. Amounts are in cents.
//
// A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.
package main

import (
	_ "embed"
	"math"
	"time"

	granary "bank/sdk"
)

//go:embed bank.go
var source string

// Bank is one account for each key.
type Bank struct {
	Cents uint64
}

var overflow = &granary.Error{Status: 422, Message: "The sum is too large.", Value: "Overflow"}

// InsufficientFunds is the JSON value of the error for an overdraft.
type InsufficientFunds struct {
	Balance uint64 `json:"balance"`
}

// Deposit deposits an amount and returns the new balance.
func (b *Bank) Deposit(amount uint64) (uint64, error) {
	if amount > math.MaxUint64-b.Cents {
		return 0, overflow
	}
	b.Cents += amount
	return b.Cents, nil
}

// Withdraw withdraws an amount and returns the new balance.
func (b *Bank) Withdraw(amount uint64) (uint64, error) {
	if amount > b.Cents {
		value := map[string]any{"InsufficientFunds": InsufficientFunds{b.Cents}}
		return 0, &granary.Error{Status: 409, Message: "Insufficient funds.", Value: value}
	}
	b.Cents -= amount
	return b.Cents, nil
}

// Balance returns the balance.
func (b Bank) Balance() uint64 {
	return b.Cents
}

// Transfer moves money to another account and returns the remaining balance. If the deposit fails, the withdrawal is
// undone.
func (b *Bank) Transfer(to string, amount uint64) (uint64, error) {
	if _, err := b.Withdraw(amount); err != nil {
		return 0, err
	}
	_, err := granary.Call[uint64]("bank", to, "deposit", amount)
	return b.Cents, err
}

// StandingOrder repeats a transfer at an interval, and returns the balance.
func (b *Bank) StandingOrder(to string, amount uint64, every_ms uint64) (uint64, error) {
	return b.Cents, granary.Schedule(to, granary.Every(time.Duration(every_ms)*time.Millisecond), "transfer", to, amount)
}

// CancelStandingOrder cancels a standing order and returns whether there was one.
func (b *Bank) CancelStandingOrder(to string) (bool, error) {
	return granary.Cancel(to)
}

func init() { granary.Serve(&Bank{}, source) }

func main() {}
