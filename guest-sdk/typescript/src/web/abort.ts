// `AbortController` and `AbortSignal`.

import { type Callback, type Event, EventTarget, fire, hasListeners } from './events.ts';
import { startTimer } from './timers.ts';

const INTERNAL = Symbol();

let aborts = 0;
let abort: (signal: AbortSignal, reason: unknown) => void;
/** Runs a function before the signal's listeners, unless the returned one has been called by then. */
export let onAbort: (signal: AbortSignal, algorithm: () => void) => () => void;

export class AbortSignal extends EventTarget {
  #reason: unknown;
  /** Its place among all aborts. */
  #order = 0;
  #handler: Callback | null = null;
  readonly #algorithms = new Set<() => void>();
  /** Only a signal from `any` has sources, and it has no dependents of its own. */
  #sources: Set<AbortSignal> | undefined;
  /** Only those that somebody watches, so that a long-lived source does not keep the others. */
  readonly #dependents = new Set<AbortSignal>();

  static {
    abort = (signal, reason) => signal.#abort(reason);
    onAbort = (signal, algorithm) => {
      signal.#algorithms.add(algorithm);
      signal.#relink();
      return () => {
        signal.#algorithms.delete(algorithm);
        signal.#relink();
      };
    };
  }

  constructor(key?: symbol) {
    if (key !== INTERNAL) throw new TypeError('an AbortSignal comes from an AbortController');
    super();
  }

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal(INTERNAL);
    signal.#abort(reason);
    return signal;
  }

  static timeout(milliseconds: number): AbortSignal {
    if (!(milliseconds >= 0 && milliseconds <= Number.MAX_SAFE_INTEGER)) {
      throw new TypeError('`AbortSignal.timeout` needs a number of milliseconds');
    }
    const signal = new AbortSignal(INTERNAL);
    const expire = () => signal.#abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError'));
    startTimer('`AbortSignal.timeout`', expire, Math.floor(milliseconds), false);
    return signal;
  }

  static any(signals: Iterable<AbortSignal>): AbortSignal {
    const [all, signal] = [[...signals], new AbortSignal(INTERNAL)];
    const first = all.filter((source) => source.#settle() !== undefined)[0];
    if (first) return AbortSignal.abort(first.#reason);
    signal.#sources = new Set(all.flatMap((source) => [...(source.#sources ?? [source])]));
    return signal;
  }

  get aborted(): boolean {
    return this.#settle() !== undefined;
  }
  get reason(): unknown {
    return this.#settle();
  }
  get onabort(): Callback | null {
    return this.#handler;
  }

  set onabort(handler: Callback | null) {
    this.#handler = typeof handler === 'function' ? handler : null;
    if (this.#handler) this.addEventListener('abort', callHandler);
    else this.removeEventListener('abort', callHandler);
  }

  throwIfAborted(): void {
    if (this.#settle() !== undefined) throw this.#reason;
  }

  override addEventListener(...args: Parameters<EventTarget['addEventListener']>): void {
    super.addEventListener(...args);
    this.#relink();
  }

  override removeEventListener(...args: Parameters<EventTarget['removeEventListener']>): void {
    super.removeEventListener(...args);
    this.#relink();
  }

  /** Returns the reason. A signal that nobody has watched takes that of the source which aborted first. */
  #settle(): unknown {
    if (this.#reason !== undefined || !this.#sources) return this.#reason;
    const [first] = [...this.#sources].filter((source) => source.#order > 0).sort((a, b) => a.#order - b.#order);
    if (first) this.#reason = first.#reason;
    return this.#reason;
  }

  #relink(): void {
    const isWatched = this.#settle() === undefined && (this.#algorithms.size > 0 || hasListeners(this));
    for (const source of this.#sources ?? []) {
      if (isWatched) source.#dependents.add(this);
      else source.#dependents.delete(this);
    }
  }

  #abort(given: unknown): void {
    if (this.#reason !== undefined) return;
    const reason = given === undefined ? new DOMException('This operation was aborted', 'AbortError') : given;
    // All are marked before the first listener runs.
    const all = [this, ...this.#dependents];
    this.#order = ++aborts;
    for (const signal of all) {
      signal.#reason = reason;
      signal.#relink();
    }
    for (const signal of all) {
      for (const algorithm of signal.#algorithms) algorithm();
      signal.#algorithms.clear();
      fire(signal, 'abort');
    }
  }
}

function callHandler(this: AbortSignal, event: Event): void {
  if (typeof this.onabort === 'function') this.onabort(event);
}

export class AbortController {
  readonly #signal = new AbortSignal(INTERNAL);

  get signal(): AbortSignal {
    return this.#signal;
  }

  abort(reason?: unknown): void {
    abort(this.#signal, reason);
  }
}
