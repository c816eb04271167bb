import { ctx, GrainError, grain, read, signal, task, type Uint } from 'granary-sdk';

const MINUTE = 60_000;
const PAYMENTS = 'https://payments.example.com/charges';

export type Stage = 'new' | 'reserved' | 'paid' | 'shipped' | 'abandoned';

/** One grain for each order. It is deleted a week after its checkout has ended. */
@grain({ name: 'workflow', workflow: true, deleteAfter: '7d' })
export class Order {
  private current: Stage = 'new';

  /** Reserves stock, waits for a card, charges it and waits for the shipment. Returns the ID of the charge. */
  @task
  async checkout(sku: string, pieces: Uint): Promise<string> {
    const stock = ctx.grain(Stock, sku);
    await stock.reserve(pieces);
    this.current = 'reserved';
    let charge: string;
    try {
      const card = await ctx.signal<string>('card', { timeoutMs: 15 * MINUTE });
      // Cancelling a request that is under way would leave open whether the card was charged.
      charge = await ctx.shield(() => this.charge(card, pieces));
    } catch (error) {
      // The card was declined or never came, or the order was cancelled.
      await ctx.shield(() => stock.add(pieces));
      this.current = 'abandoned';
      throw error;
    }
    this.current = 'paid';
    await ctx.until(() => this.current === 'shipped');
    return charge;
  }

  /** Gives the checkout the token of a card. */
  @signal
  card(token: string): void {
    if (token === '') throw new GrainError('the token is empty');
  }

  /** Reports that the order has left the warehouse. */
  ship(): void {
    if (this.current !== 'paid') throw new GrainError('the order is not paid', { status: 409 });
    this.current = 'shipped';
  }

  /** How far the order has come. */
  @read
  stage(): Stage {
    return this.current;
  }

  private async charge(card: string, pieces: number): Promise<string> {
    const response = await ctx.request(PAYMENTS, { json: { card, pieces } });
    // Without a response the card may have been charged. A real shop would look the charge up before it gives up.
    if (!response.ok) throw new GrainError('the payment failed', { status: 402 });
    return (response.json() as { id: string }).id;
  }
}

/** The available pieces of one product. */
@grain({ name: 'workflow-stock' })
export class Stock {
  private pieces = 0;

  /** Adds pieces, and returns how many are available. */
  add(pieces: Uint): Uint {
    this.pieces += pieces;
    return this.pieces;
  }

  /** Takes pieces out of the stock. */
  reserve(pieces: Uint): void {
    if (pieces > this.pieces) throw new GrainError('out of stock', { status: 409 });
    this.pieces -= pieces;
  }

  /** How many pieces are available. */
  @read
  available(): Uint {
    return this.pieces;
  }
}
