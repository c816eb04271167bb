// Accounts that transfer money to one another. Amounts are in cents.
//
// A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.
import { Timing, call, cancel, fail, failed, json, object, schedule } from "./sdk/granary";

/** One account for each key. */
class Account {
  cents: u64 = 0;

  /** Deposits an amount and returns the new balance. */
  deposit(amount: u64): u64 {
    if (amount > u64.MAX_VALUE - this.cents) return fail<u64>(422, "The sum is too large.", json("Overflow"));
    return this.cents += amount;
  }

  /** Withdraws an amount and returns the new balance. */
  withdraw(amount: u64): u64 {
    if (amount > this.cents) {
      const error = object("InsufficientFunds", object("balance", this.cents));
      return fail<u64>(409, "Insufficient funds.", error);
    }
    return this.cents -= amount;
  }

  /** Returns the balance. */
  @read
  balance(): u64 {
    return this.cents;
  }

  /** Moves money to another account and returns the remaining balance. */
  transfer(to: string, amount: u64): u64 {
    this.withdraw(amount);
    if (failed()) return 0;
    // If the deposit fails, this method fails too, and the withdrawal is undone.
    call<u64>("bank", to, "deposit", [json(amount)]);
    return this.cents;
  }

  /** Repeats a transfer at an interval, and returns the balance. */
  standing_order(to: string, amount: u64, every_ms: u64): u64 {
    schedule(to, Timing.every(every_ms), "transfer", [json(to), json(amount)]);
    return this.cents;
  }

  /** Cancels a standing order and returns whether there was one. */
  cancel_standing_order(to: string): bool {
    return cancel(to);
  }
}
