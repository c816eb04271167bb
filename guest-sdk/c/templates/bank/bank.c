// Accounts that transfer money to one another. Amounts are in cents.
#include "sdk/granary.h"

#define INVALID_AMOUNT 422, "The amount must be positive and must not overflow the balance.", "InvalidAmount"

GRAIN("bank", "One account for each key.")

// `in_doubt` is what left for accounts that may or may not have got it.
STATE((uint64_t, balance), (uint64_t, in_doubt))

WRITE(uint64_t, deposit, "Adds to the balance and returns the new one.", (uint64_t, amount)) {
    if (amount == 0 || amount > UINT64_MAX - state.balance) FAIL(INVALID_AMOUNT);
    return state.balance += amount;
}

WRITE(uint64_t, withdraw, "Takes from the balance and returns the new one.", (uint64_t, amount)) {
    if (amount == 0) FAIL(INVALID_AMOUNT);
    if (amount > state.balance) {
        json error = OBJECT("InsufficientFunds", OBJECT("balance", state.balance));
        FAIL(409, "Insufficient funds.", error);
    }
    return state.balance -= amount;
}

READ(uint64_t, balance, "The balance.") {
    return state.balance;
}

READ(uint64_t, in_doubt, "The total of transfers whose outcome is unknown.") {
    return state.in_doubt;
}

WRITE(uint64_t, transfer, "Moves money to another account and returns what's left here.", (text, to),
    (uint64_t, amount)) {
    if (!strcmp(to, granary_key)) FAIL(422, "Cannot transfer to the same account.", "SameAccount");
    // The money leaves first: this account answers to nobody until its turn ends, and can put it back.
    withdraw(amount);
    if (granary_failed()) return 0;
    CALL(uint64_t, "bank", to, "deposit", amount);
    if (granary_in_doubt()) {
        state.in_doubt += amount; // It may have arrived: put back, it would be there twice.
    } else if (granary_failed()) {
        state.balance += amount;
    }
    return state.balance;
}
