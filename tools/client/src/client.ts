import type { ConnectionOptions, Status } from './connection.js';
import { type AnyGrains, Grain, type GrainType } from './grain.js';
import { Router } from './router.js';

export type ClientOptions = ConnectionOptions;

/** A connection to a cluster, for one user or service. `Grains` is the interface that `granary-types` generates. */
export class Client<Grains extends Record<keyof Grains, GrainType> = AnyGrains> {
  readonly #router: Router;

  /** Connects in the background. Calls and streams can be started at once. */
  constructor(options: ClientOptions) {
    this.#router = new Router(options);
  }

  get status(): Status {
    return this.#router.main.status;
  }

  /** A handle for a grain. Creating it sends nothing. */
  grain<Type extends keyof Grains & string>(type: Type, key: string): Grain<Grains[Type]> {
    return new Grain(this.#router, { type, key });
  }

  /** Ends all streams, and rejects pending calls with `closed`. */
  close(): void {
    this.#router.main.close();
  }
}
