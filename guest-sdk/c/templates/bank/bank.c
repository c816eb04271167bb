// Accounts that transfer money to one another. Amounts are in cents.
//
// A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.
#include "sdk/granary.h"

GRAIN("bank", "One account for each key.")

STATE((uint64_t, balance))

WRITE(uint64_t, deposit, "Deposits an amount and returns the new balance.", (uint64_t, amount)) {
    if (amount > UINT64_MAX - state.balance) FAIL(422, "The sum is too large.", "Overflow");
    return state.balance += amount;
}

WRITE(uint64_t, withdraw, "Withdraws an amount and returns the new balance.", (uint64_t, amount)) {
    if (amount > state.balance) {
        json error = OBJECT("InsufficientFunds", OBJECT("balance", state.balance));
        FAIL(409, "Insufficient funds.", error);
    }
    return state.balance -= amount;
}

READ(uint64_t, balance, "Returns the balance.") {
    return state.balance;
}

WRITE(uint64_t, transfer, "Moves money to another account and returns the remaining balance.", (text, to),
    (uint64_t, amount)) {
    withdraw(amount);
    if (granary_failed()) return 0;
    // If the deposit fails, this method fails too, and the withdrawal is undone.
    CALL(uint64_t, "bank", to, "deposit", amount);
    return state.balance;
}

WRITE(uint64_t, standing_order, "Repeats a transfer at an interval, and returns the balance.", (text, to),
    (uint64_t, amount), (uint64_t, every_ms)) {
    SCHEDULE(to, granary_every(every_ms), "transfer", to, amount);
    return state.balance;
}

WRITE(bool, cancel_standing_order, "Cancels a standing order and returns whether there was one.", (text, to)) {
    return granary_cancel(to);
}
