// Invoices, each in a grain of its own. No list of them is kept anywhere: the index `mine` finds those of a user.

import { ctx, GrainError, grain, internal, row, type Uint } from 'granary-sdk';
import { Account } from './index.ts';

/** That of all invoices, so that their amounts can be added and compared. */
export const CURRENCY = 'eur';

interface Terms {
  /** The user's ID. */
  owner: string;
  /** In cents. */
  amount: Uint;
  due: Date;
  status: 'open' | 'past_due' | 'paid';
}

/** The key is the invoice's number. */
@grain
export class Invoice {
  private terms?: Terms;

  /** An invoice that has not been issued has no row. */
  @row({
    indexes: {
      mine: { fields: ['owner', 'due'], users: { match: { owner: 'sub' }, fields: ['due', 'amount', 'status'] } },
    },
  })
  row(): Terms | undefined {
    return this.terms;
  }

  /** Bills the account that has this e-mail address. */
  async issue(email: string, amount: Uint, due: Date): Promise<void> {
    if (this.terms) throw new GrainError('the invoice has already been issued', { status: 409 });
    const account = await ctx.findOne(Account, 'byEmail', email.toLowerCase());
    if (!account) throw new GrainError('no account has this e-mail address', { status: 404 });
    this.terms = { owner: account.key, amount, due, status: 'open' };
    ctx.schedule(Invoice, 'due', { at: due }).lapse();
  }

  /** A row changes only in a turn, so it cannot compare `due` with the clock. This schedule does. */
  @internal
  lapse(): void {
    if (this.terms?.status !== 'open') return;
    this.terms.status = 'past_due';
    ctx.send(Account, this.terms.owner).addPastDue(this.terms.amount);
  }

  /** Only the owner's payment of the whole amount settles an invoice. */
  @internal
  settle(user: string, amount: number, currency: string): void {
    const { terms } = this;
    if (terms?.owner !== user || amount < terms.amount || currency !== CURRENCY) {
      console.warn(`A payment of ${user} does not settle this invoice.`);
      return;
    }
    if (terms.status === 'past_due') ctx.send(Account, user).addPastDue(-terms.amount);
    terms.status = 'paid';
    ctx.cancelSchedule('due');
  }
}
