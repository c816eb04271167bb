// Stripe's payments, kept in one grain for each user, who can download them and their invoices.

import { CallError, ctx, GrainError, grain, http, type Int, internal, read, row, users, webhook } from 'granary-sdk';
import { csvResponse } from './csv.ts';
import { CURRENCY, Invoice } from './invoice.ts';

export { Login } from './login.ts';
export { Invoice };

const stripe = webhook.stripe('stripe');

interface StripeEvent {
  type: string;
  data: { object: PaymentIntent };
}

interface PaymentIntent {
  id: string;
  created: number;
  amount_received: number;
  currency: string;
  description: string | null;
  /** Set `user` to `ctx.user.subject` when you create the payment, and `invoice` if it pays one. */
  metadata: { user?: string; invoice?: string };
}

interface Payment {
  id: string;
  date: Date;
  /** In the currency's smallest unit. */
  amount: number;
  currency: string;
  description: string;
}

/** Forwards each request to its user's account, or answers it from the indexes. */
@grain({ stateless: true })
export class Billing {
  @http
  async stripe(request: Request): Promise<Response> {
    // Verified before the key is chosen, so that only Stripe can create accounts here.
    const { type, data } = (await stripe.verify(request)).json<StripeEvent>();
    const user = type === 'payment_intent.succeeded' && data.object.metadata.user;
    // After any status but 2xx, Stripe would send the event again.
    return user ? ctx.forward(Account, user).paid() : new Response('ignored');
  }

  @http
  download(request: Request): Response {
    if (!ctx.user) return Response.redirect(new URL('/login', request.url), 303);
    return ctx.forward(Account, ctx.user.subject).download();
  }

  /** The signed-in user's invoices, latest first. A grain's lookups see every row, so this one names the owner. */
  @http
  @read
  async invoices(request: Request): Promise<Response> {
    if (!ctx.user) return Response.redirect(new URL('/login', request.url), 303);
    const lines: (string | number)[][] = [['number', 'due', 'amount', 'currency', 'status']];
    for await (const { key, row } of ctx.findAll(Invoice, 'mine', { equals: [ctx.user.subject], order: 'desc' })) {
      lines.push([key, row.due.toISOString(), row.amount, CURRENCY, row.status]);
    }
    return csvResponse('invoices.csv', lines);
  }

  /** For the back office: the 20 accounts that owe the most. */
  @read
  async debtors(): Promise<{ user: string; email?: string; pastDue: Int }[]> {
    const debtors = [];
    for await (const { key, row } of ctx.findAll(Account, 'byPastDue', { gt: 0, order: 'desc', pageSize: 20 })) {
      if (debtors.push({ user: key, email: row.email, pastDue: row.pastDue }) === 20) break;
    }
    return debtors;
  }
}

/** One user's payments. The key is the user's ID. */
@grain
export class Account {
  private payments: Payment[] = [];
  private email?: string;
  /** The sum of the invoices that are past due, in cents. */
  private pastDue: Int = 0;

  @row({ indexes: { byEmail: { fields: ['email'], unique: true }, byPastDue: ['pastDue'] } })
  row() {
    return { email: this.email, pastDue: this.pastDue, lastPayment: this.payments.at(-1)?.date };
  }

  /** For the back office, once it has verified the address. The previous one becomes free. */
  setEmail(email: string): void {
    // An index tells upper from lower case.
    const address = email.toLowerCase();
    try {
      // Without this, the host would refuse the duplicate after the method has returned, in its own words.
      ctx.claim(Account, 'byEmail', address);
    } catch (error) {
      if (!(error instanceof CallError && error.code === 'duplicate')) throw error;
      throw new GrainError('another account has this e-mail address', { status: 409 });
    }
    this.email = address;
  }

  @internal
  addPastDue(amount: Int): void {
    this.pastDue += amount;
  }

  /** The event's ID commits with the payment, so a repeated delivery changes nothing. */
  @http
  paid(request: Request): Promise<Response> {
    return stripe.receive(request, (delivery) => {
      const intent = delivery.json<StripeEvent>().data.object;
      const { id, created, amount_received: amount, currency, description, metadata } = intent;
      this.payments.push({ id, date: new Date(created * 1000), amount, currency, description: description ?? '' });
      if (metadata.invoice) ctx.send(Invoice, metadata.invoice).settle(ctx.key, amount, currency);
    });
  }

  @http
  @read
  @users({ key: 'sub' })
  download(_request: Request): Response {
    const rows = this.payments.map((it) => [it.id, it.date.toISOString(), it.amount, it.currency, it.description]);
    return csvResponse('payments.csv', [['id', 'date', 'amount', 'currency', 'description'], ...rows]);
  }
}
