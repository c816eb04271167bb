// Accounts that transfer money to one another by messages, which take effect exactly once. Amounts are in cents.
#include "sdk/granary.h"

#define INVALID_AMOUNT 422, "The amount must be positive and must not overflow the balance.", "InvalidAmount"

GRAIN("bank", "One account for each key.")

// `in_doubt` is what was sent, but not yet confirmed by the recipients.
STATE((uint64_t, balance), (uint64_t, in_doubt))

WRITE(uint64_t, deposit, "Deposits an amount and returns the new balance.", (uint64_t, amount)) {
    // Leave room for refunds of pending transfers.
    if (amount == 0 || amount > UINT64_MAX - state.balance - state.in_doubt) FAIL(INVALID_AMOUNT);
    return state.balance += amount;
}

WRITE(uint64_t, withdraw, "Withdraws an amount and returns the new balance.", (uint64_t, amount)) {
    if (amount == 0) FAIL(INVALID_AMOUNT);
    if (amount > state.balance) {
        json error = OBJECT("InsufficientFunds", OBJECT("balance", state.balance));
        FAIL(409, "Insufficient funds.", error);
    }
    return state.balance -= amount;
}

READ(uint64_t, balance, "Returns the balance.") {
    return state.balance;
}

READ(uint64_t, in_doubt, "Returns the total of transfers that their recipients have not yet confirmed.") {
    return state.in_doubt;
}

WRITE(uint64_t, transfer, "Sends money to another account and returns the remaining balance.", (text, to),
    (uint64_t, amount)) {
    if (!strcmp(to, granary_key)) FAIL(422, "Cannot transfer to the same account.", "SameAccount");
    withdraw(amount);
    if (granary_failed()) return 0;
    if (SEND("bank", to, "receive", granary_key, amount)) {
        state.in_doubt += amount;
    } else {
        state.balance += amount; // An error does not roll back the withdrawal.
    }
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

INTERNAL(uint64_t, receive, "Credits a transfer, unless it would overflow, and notifies the sender.", (text, from),
    (uint64_t, amount)) {
    deposit(amount);
    bool accepted = !granary_failed();
    granary_forgive();
    // A trap undoes the deposit, and the host delivers the message again.
    if (!SEND("bank", from, "confirm", amount, accepted)) abort();
    return state.balance;
}

INTERNAL(uint64_t, confirm, "Completes a transfer, and refunds the money if it was not accepted.", (uint64_t, amount),
    (bool, accepted)) {
    // An account that was deleted meanwhile has nothing in doubt.
    state.in_doubt -= amount < state.in_doubt ? amount : state.in_doubt;
    if (!accepted) state.balance += amount;
    return state.balance;
}
