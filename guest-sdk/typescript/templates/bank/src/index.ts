// Accounts that transfer money to one another by messages. Amounts are in cents.
//
// A message is part of its sender's commit and takes effect exactly once. So no crash can lose or create money, and
// opposing transfers cannot deadlock.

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

  /** Deposits an amount and returns the new balance. */
  deposit(amount: Uint): Uint {
    if (!this.#hasRoom(amount)) throw new InvalidAmount();
    this.#cents += amount;
    return this.#cents;
  }

  /** Withdraws an amount and returns the new balance. */
  withdraw(amount: Uint): Uint {
    this.#checkFunds(amount);
    this.#cents -= amount;
    return this.#cents;
  }

  /** Returns the balance. */
  @read
  balance(): Uint {
    return this.#cents;
  }

  /** Returns the total of this account's transfers that their recipients have not yet confirmed. */
  @read
  inDoubt(): Uint {
    return this.#inDoubt;
  }

  /** Sends money to another account and returns the remaining balance. */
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

  /** Credits a transfer, unless it would overflow, and notifies the sender. Returns the balance. */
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

  /** Completes a transfer, and refunds the money if it was not accepted. Returns the balance. */
  @internal
  confirm(amount: Uint, accepted: boolean): Uint {
    // An account that was deleted meanwhile has nothing in doubt.
    this.#inDoubt = Math.max(this.#inDoubt - amount, 0);
    if (!accepted) this.#cents += amount;
    return this.#cents;
  }

  /** Leaves room for refunds of pending transfers. */
  #hasRoom(amount: number): boolean {
    return amount > 0 && amount <= Number.MAX_SAFE_INTEGER - this.#cents - this.#inDoubt;
  }

  #checkFunds(amount: number): void {
    if (amount === 0) throw new InvalidAmount();
    if (amount > this.#cents) throw new InsufficientFunds(this.#cents);
  }
}
