// Accounts that transfer money to one another by messages, which take effect exactly once. Amounts are in cents.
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
	// Sent, but not yet confirmed by the recipients.
	CentsInDoubt uint64
}

var (
	invalidAmount = &granary.Error{
		Status: 422, Message: "The amount must be positive and must not overflow the balance.", Value: "InvalidAmount",
	}
	sameAccount = &granary.Error{Status: 422, Message: "Cannot transfer to the same account.", Value: "SameAccount"}
)

// InsufficientFunds is the JSON value of the error for an overdraft.
type InsufficientFunds struct {
	Balance uint64 `json:"balance"`
}

// Deposit deposits an amount and returns the new balance.
func (b *Bank) Deposit(amount uint64) (uint64, error) {
	// Leave room for refunds of pending transfers.
	if amount == 0 || amount > math.MaxUint64-b.Cents-b.CentsInDoubt {
		return 0, invalidAmount
	}
	b.Cents += amount
	return b.Cents, nil
}

// Withdraw withdraws an amount and returns the new balance.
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

// Balance returns the balance.
func (b Bank) Balance() uint64 {
	return b.Cents
}

// InDoubt returns the total of transfers that their recipients have not yet confirmed.
func (b Bank) InDoubt() uint64 {
	return b.CentsInDoubt
}

// Transfer sends money to another account and returns the remaining balance.
func (b *Bank) Transfer(to string, amount uint64) (uint64, error) {
	if to == granary.Key {
		return 0, sameAccount
	}
	if _, err := b.Withdraw(amount); err != nil {
		return 0, err
	}
	if err := granary.Send("bank", to, "receive", granary.Key, amount); err != nil {
		b.Cents += amount // An error does not roll back the withdrawal.
		return 0, err
	}
	b.CentsInDoubt += amount
	return b.Cents, nil
}

// StandingOrder repeats a transfer at an interval, and returns the balance.
func (b *Bank) StandingOrder(to string, amount uint64, every_ms uint64) (uint64, error) {
	return b.Cents, granary.Schedule(to, granary.Every(time.Duration(every_ms)*time.Millisecond), "transfer", to, amount)
}

// CancelStandingOrder cancels a standing order and returns whether there was one.
func (b *Bank) CancelStandingOrder(to string) (bool, error) {
	return granary.Cancel(to)
}

// Receive credits a transfer, unless it would overflow, and notifies the sender.
//
//granary:internal
func (b *Bank) Receive(from string, amount uint64) uint64 {
	_, refused := b.Deposit(amount)
	if err := granary.Send("bank", from, "confirm", amount, refused == nil); err != nil {
		panic(err) // Undoes the deposit, and the host delivers the message again.
	}
	return b.Cents
}

// Confirm completes a transfer, and refunds the money if it was not accepted.
//
//granary:internal
func (b *Bank) Confirm(amount uint64, accepted bool) uint64 {
	// An account that was deleted meanwhile has nothing in doubt.
	b.CentsInDoubt -= min(amount, b.CentsInDoubt)
	if !accepted {
		b.Cents += amount
	}
	return b.Cents
}

func init() { granary.Serve(&Bank{}, source) }

func main() {}
