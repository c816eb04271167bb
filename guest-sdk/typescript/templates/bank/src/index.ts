// Accounts that transfer money to one another by messages. Amounts are in cents.
//
// A message is part of its sender's commit and takes effect exactly once. So no crash can lose or create money, and
// transfers that cross cannot deadlock.

import { ctx, GrainError, grain, internal, read, type Uint } from 'granary-sdk';

export class InsufficientFunds extends GrainError {
  constructor(readonly balance: Uint) {
    super('Insufficient funds.', { status: 409 });
  }
}

export class InvalidAmount extends GrainError {
  override message = 'The amount must be positive and must not overflow the balance.';
}

export class SameAccount extends GrainError {
  override message = 'Cannot transfer to the same account.';
}

/** One account for each key. */
@grain({ name: 'bank' })
export class Account {
  #cents = 0;
  /** Sent, but not yet confirmed by the recipients. */
  #inDoubt = 0;

  /** Adds to the balance and returns the new one. */
  deposit(amount: Uint): Uint {
    if (!this.#hasRoom(amount)) throw new InvalidAmount();
    this.#cents += amount;
    return this.#cents;
  }

  /** Takes from the balance and returns the new one. */
  withdraw(amount: Uint): Uint {
    this.#checkFunds(amount);
    this.#cents -= amount;
    return this.#cents;
  }

  /** The balance. */
  @read
  balance(): Uint {
    return this.#cents;
  }

  /** The total of this account's transfers that their recipients have not yet confirmed. */
  @read
  inDoubt(): Uint {
    return this.#inDoubt;
  }

  /** Sends money to another account and returns what is left here. */
  transfer(to: string, amount: Uint): Uint {
    if (to === ctx.key) throw new SameAccount();
    // A `GrainError` or a refused message keeps earlier changes, so the steps that can fail come first.
    this.#checkFunds(amount);
    ctx.send(Account, to).receive(ctx.key, amount);
    this.#inDoubt += amount;
    return this.withdraw(amount);
  }

  /** Repeats a transfer at an interval, and returns the balance. A transfer that is refused is skipped. */
  standingOrder(to: string, amount: Uint, everyMs: Uint): Uint {
    ctx.schedule(Account, to, { every: everyMs }).transfer(to, amount);
    return this.#cents;
  }

  /** Cancels the standing order to an account and returns whether there was one. */
  cancelStandingOrder(to: string): boolean {
    return ctx.cancelSchedule(to);
  }

  /** Credits a transfer, unless the account is full, and tells the sender. Returns the balance. */
  @internal
  receive(from: string, amount: Uint): Uint {
    const accepted = this.#hasRoom(amount);
    try {
      ctx.send(Account, from).confirm(amount, accepted);
    } catch (cause) {
      // Any other exception undoes the turn, and the host delivers the message again.
      throw new Error('the confirmation was refused', { cause });
    }
    return accepted ? this.deposit(amount) : this.#cents;
  }

  /** Ends a transfer, and takes the money back if it was not accepted. Returns the balance. */
  @internal
  confirm(amount: Uint, accepted: boolean): Uint {
    // An account that was deleted meanwhile has nothing in doubt.
    this.#inDoubt = Math.max(this.#inDoubt - amount, 0);
    if (!accepted) this.#cents += amount;
    return this.#cents;
  }

  /** Leaves room for transfers that come back. */
  #hasRoom(amount: number): boolean {
    return amount > 0 && amount <= Number.MAX_SAFE_INTEGER - this.#cents - this.#inDoubt;
  }

  #checkFunds(amount: number): void {
    if (amount === 0) throw new InvalidAmount();
    if (amount > this.#cents) throw new InsufficientFunds(this.#cents);
  }
}
