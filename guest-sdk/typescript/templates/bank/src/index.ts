// Accounts that transfer money to one another. Amounts are in cents.
//
// A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.

import { ctx, GrainError, grain, read, serializable, type Uint } from 'granary-sdk';

export class InsufficientFunds extends GrainError {
  constructor(readonly balance: Uint) {
    super('Insufficient funds.', { status: 409 });
  }
}

export class Overflow extends GrainError {
  override message = 'The sum is too large.';
}

/** One account for each key. */
@grain({ name: 'bank' })
export class Account {
  #cents = 0;

  /** Deposits an amount and returns the new balance. */
  deposit(amount: Uint): Uint {
    this.#cents = add(this.#cents, amount);
    return this.#cents;
  }

  /** Withdraws an amount and returns the new balance. */
  withdraw(amount: Uint): Uint {
    if (amount > this.#cents) throw new InsufficientFunds(this.#cents);
    this.#cents -= amount;
    return this.#cents;
  }

  /** Returns the balance. */
  @read
  balance(): Uint {
    return this.#cents;
  }

  /** Moves money to another account. If the deposit fails, the withdrawal is undone. */
  async transfer(to: string, amount: Uint): Promise<void> {
    this.withdraw(amount);
    await ctx.grain(Account, to).deposit(amount);
  }

  /** Returns the total of this account and the others at one moment, even while they transfer money. */
  @read
  @serializable
  async audit(others: string[]): Promise<Uint> {
    let total = this.#cents;
    for (const key of new Set(others)) {
      if (key !== ctx.key) total = add(total, await ctx.grain(Account, key).balance());
    }
    return total;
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
}

function add(a: number, b: number): number {
  if (!Number.isSafeInteger(a + b)) throw new Overflow();
  return a + b;
}
