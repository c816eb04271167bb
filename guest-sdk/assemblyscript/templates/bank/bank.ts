// Accounts that transfer money to one another. Amounts are in cents.
import { call, fail, failed, isInDoubt, json, key, object } from "./sdk/granary";

/** One account for each key. */
class Account {
  cents: u64 = 0;
  /** What left for accounts that may or may not have got it. */
  centsInDoubt: u64 = 0;

  /** Adds to the balance and returns the new one. */
  deposit(amount: u64): u64 {
    if (amount == 0 || amount > u64.MAX_VALUE - this.cents) return invalidAmount();
    return this.cents += amount;
  }

  /** Takes from the balance and returns the new one. */
  withdraw(amount: u64): u64 {
    if (amount == 0) return invalidAmount();
    if (amount > this.cents) {
      const error = object("InsufficientFunds", object("balance", this.cents));
      return fail<u64>(409, "Insufficient funds.", error);
    }
    return this.cents -= amount;
  }

  /** The balance. */
  @read
  balance(): u64 {
    return this.cents;
  }

  /** The total of transfers whose outcome is unknown. */
  @read
  in_doubt(): u64 {
    return this.centsInDoubt;
  }

  /** Moves money to another account and returns what's left here. */
  transfer(to: string, amount: u64): u64 {
    if (to == key) return fail<u64>(422, "Cannot transfer to the same account.", json("SameAccount"));
    // The money leaves first: this account answers to nobody until its turn ends, and can put it back.
    this.withdraw(amount);
    if (failed()) return 0;
    call<u64>("bank", to, "deposit", [json(amount)]);
    // A call in doubt may have had its effect: put back, the money would be there twice.
    if (isInDoubt()) this.centsInDoubt += amount;
    else if (failed()) this.cents += amount;
    return this.cents;
  }
}

function invalidAmount(): u64 {
  return fail<u64>(422, "The amount must be positive and must not overflow the balance.", json("InvalidAmount"));
}
