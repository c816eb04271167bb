// Accounts that transfer money to one another by messages, which take effect exactly once. Amounts are in cents.
import { Timing, cancel, fail, failed, forgive, json, key, object, schedule, send } from "./sdk/granary";

/** One account for each key. */
class Account {
  cents: u64 = 0;
  /** Sent, but not yet confirmed by the recipients. */
  centsInDoubt: u64 = 0;

  /** Deposits an amount and returns the new balance. */
  deposit(amount: u64): u64 {
    // Leave room for refunds of pending transfers.
    if (amount == 0 || amount > u64.MAX_VALUE - this.cents - this.centsInDoubt) return invalidAmount();
    return this.cents += amount;
  }

  /** Withdraws an amount and returns the new balance. */
  withdraw(amount: u64): u64 {
    if (amount == 0) return invalidAmount();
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

  /** Returns the total of transfers that their recipients have not yet confirmed. */
  @read
  in_doubt(): u64 {
    return this.centsInDoubt;
  }

  /** Sends money to another account and returns the remaining balance. */
  transfer(to: string, amount: u64): u64 {
    if (to == key) return fail<u64>(422, "Cannot transfer to the same account.", json("SameAccount"));
    this.withdraw(amount);
    if (failed()) return 0;
    if (send("bank", to, "receive", [json(key), json(amount)])) this.centsInDoubt += amount;
    else this.cents += amount; // An error does not roll back the withdrawal.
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

  /** Credits a transfer, unless it would overflow, and notifies the sender. */
  @internal
  receive(from: string, amount: u64): u64 {
    this.deposit(amount);
    const accepted = failed() == null;
    forgive();
    // A trap undoes the deposit, and the host delivers the message again.
    if (!send("bank", from, "confirm", [json(amount), json(accepted)])) throw new Error("the confirmation was refused");
    return this.cents;
  }

  /** Completes a transfer, and refunds the money if it was not accepted. */
  @internal
  confirm(amount: u64, accepted: bool): u64 {
    // An account that was deleted meanwhile has nothing in doubt.
    this.centsInDoubt -= min(amount, this.centsInDoubt);
    if (!accepted) this.cents += amount;
    return this.cents;
  }
}

function invalidAmount(): u64 {
  return fail<u64>(422, "The amount must be positive and must not overflow the balance.", json("InvalidAmount"));
}
