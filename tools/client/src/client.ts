import { Connection, type ConnectionOptions, type Status } from './connection.js';
import { type AnyGrains, Grain, type GrainType } from './grain.js';

export type ClientOptions = ConnectionOptions;

/** One WebSocket to a cluster, for one user or service. `Grains` is the interface that `granary-types` generates. */
export class Client<Grains extends Record<keyof Grains, GrainType> = AnyGrains> {
  readonly #connection: Connection;

  /** Connects in the background. Calls and streams can be started at once. */
  constructor(options: ClientOptions) {
    this.#connection = new Connection(options);
  }

  get status(): Status {
    return this.#connection.status;
  }

  /** A handle for a grain. Creating it sends nothing. */
  grain<Type extends keyof Grains & string>(type: Type, key: string): Grain<Grains[Type]> {
    return new Grain(this.#connection, { type, key });
  }

  /** Ends all streams, and rejects pending calls with `closed`. */
  close(): void {
    this.#connection.close();
  }
}
