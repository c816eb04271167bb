// `Event`, `CustomEvent` and `EventTarget` of the DOM standard. Targets form no tree, so nothing bubbles.

import { dictionary, isObject, requireArguments } from './idl.ts';

export type Callback = ((event: Event) => unknown) | { handleEvent(event: Event): unknown };
type Options = boolean | { capture?: boolean; once?: boolean; passive?: boolean; signal?: AbortSignal };

interface Listener {
  type: string;
  callback: Callback;
  capture: boolean;
  once: boolean;
  passive: boolean;
  isRemoved: boolean;
}

interface State {
  target: EventTarget | null;
  isDispatching: boolean;
  isPassive: boolean;
  isCancelled: boolean;
  isStopped: boolean;
  isStoppedAtOnce: boolean;
  isTrusted: boolean;
}

let stateOf: (event: Event) => State;

export class Event {
  static readonly NONE = 0;
  static readonly CAPTURING_PHASE = 1;
  static readonly AT_TARGET = 2;
  static readonly BUBBLING_PHASE = 3;

  #type: string;
  #init: { bubbles: boolean; cancelable: boolean; composed: boolean };
  readonly #timeStamp = Date.now();
  readonly #state: State = {
    target: null,
    isDispatching: false,
    isPassive: false,
    isCancelled: false,
    isStopped: false,
    isStoppedAtOnce: false,
    isTrusted: false,
  };

  static {
    stateOf = (event) => event.#state;
  }

  constructor(...args: [type: string, init?: EventInit]) {
    requireArguments(args, 1, 'Event');
    this.#type = `${args[0]}`;
    const { bubbles, cancelable, composed } = dictionary(args[1]);
    this.#init = { bubbles: !!bubbles, cancelable: !!cancelable, composed: !!composed };
  }

  get type(): string {
    return this.#type;
  }
  get bubbles(): boolean {
    return this.#init.bubbles;
  }
  get cancelable(): boolean {
    return this.#init.cancelable;
  }
  get composed(): boolean {
    return this.#init.composed;
  }
  get timeStamp(): number {
    return this.#timeStamp;
  }
  get isTrusted(): boolean {
    return this.#state.isTrusted;
  }
  get target(): EventTarget | null {
    return this.#state.target;
  }
  get srcElement(): EventTarget | null {
    return this.#state.target;
  }
  get currentTarget(): EventTarget | null {
    return this.#state.isDispatching ? this.#state.target : null;
  }
  get eventPhase(): number {
    return this.#state.isDispatching ? Event.AT_TARGET : Event.NONE;
  }
  get defaultPrevented(): boolean {
    return this.#state.isCancelled;
  }
  get returnValue(): boolean {
    return !this.#state.isCancelled;
  }
  set returnValue(value: boolean) {
    if (!value) this.preventDefault();
  }
  get cancelBubble(): boolean {
    return this.#state.isStopped;
  }
  set cancelBubble(value: boolean) {
    if (value) this.stopPropagation();
  }

  initEvent(...args: [type: string, bubbles?: boolean, cancelable?: boolean]): void {
    requireArguments(args, 1, 'initEvent');
    if (this.#state.isDispatching) return;
    this.#type = `${args[0]}`;
    this.#init = { ...this.#init, bubbles: !!args[1], cancelable: !!args[2] };
    const state = this.#state;
    state.isCancelled = state.isStopped = state.isStoppedAtOnce = state.isTrusted = false;
    state.target = null;
  }

  composedPath(): EventTarget[] {
    return this.currentTarget ? [this.currentTarget] : [];
  }

  preventDefault(): void {
    if (this.#init.cancelable && !this.#state.isPassive) this.#state.isCancelled = true;
  }

  stopPropagation(): void {
    this.#state.isStopped = true;
  }

  stopImmediatePropagation(): void {
    this.#state.isStopped = this.#state.isStoppedAtOnce = true;
  }
}

export class CustomEvent extends Event {
  readonly #detail: unknown;

  constructor(...args: [type: string, init?: EventInit & { detail?: unknown }]) {
    super(...args);
    this.#detail = args[1]?.detail ?? null;
  }

  get detail(): unknown {
    return this.#detail;
  }
}

/** Dispatches an event that the runtime itself has caused. */
export let fire: (target: EventTarget, type: string) => void;
export let hasListeners: (target: EventTarget) => boolean;

export class EventTarget {
  /** Replaced and never changed, so that a dispatch is not affected by the listeners that it adds. */
  #listeners: readonly Listener[] = [];

  static {
    hasListeners = (target) => target.#listeners.length > 0;
    fire = (target, type) => {
      const event = new Event(type);
      stateOf(event).isTrusted = true;
      target.#dispatch(event);
    };
  }

  addEventListener(type: string, callback: Callback | null, options?: Options): void {
    const { capture, once, passive, signal } = isObject(options) ? options : ({ capture: options } as Options & object);
    if (signal !== undefined && !(signal instanceof AbortSignal))
      throw new TypeError('`signal` must be an AbortSignal');
    if (callback === null || callback === undefined || signal?.aborted) return;
    if (!isObject(callback)) throw new TypeError('a listener must be a function or an object');
    if (this.#find(`${type}`, callback, !!capture)) return;
    const listener = {
      type: `${type}`,
      callback,
      capture: !!capture,
      once: !!once,
      passive: !!passive,
      isRemoved: false,
    };
    this.#listeners = [...this.#listeners, listener];
    signal?.addEventListener('abort', () => this.#remove(listener), { once: true });
  }

  removeEventListener(type: string, callback: Callback | null, options?: Options): void {
    const listener = this.#find(`${type}`, callback, !!(isObject(options) ? options.capture : options));
    if (listener) this.#remove(listener);
  }

  dispatchEvent(event: Event): boolean {
    if (!(event instanceof Event)) throw new TypeError('`dispatchEvent` needs an Event');
    if (stateOf(event).isDispatching) throw new DOMException('the event is being dispatched', 'InvalidStateError');
    stateOf(event).isTrusted = false;
    return this.#dispatch(event);
  }

  #dispatch(event: Event): boolean {
    const state = Object.assign(stateOf(event), { target: this, isDispatching: true });
    for (const listener of this.#listeners) {
      if (state.isStoppedAtOnce) break;
      if (listener.isRemoved || listener.type !== event.type) continue;
      if (listener.once) this.#remove(listener);
      state.isPassive = listener.passive;
      try {
        const { callback } = listener;
        if (typeof callback === 'function') callback.call(this, event);
        else callback.handleEvent(event);
      } catch (error) {
        reportError(error);
      }
    }
    state.isDispatching = state.isPassive = state.isStopped = state.isStoppedAtOnce = false;
    return !state.isCancelled;
  }

  #find(type: string, callback: Callback | null, capture: boolean): Listener | undefined {
    return this.#listeners.find((it) => it.type === type && it.callback === callback && it.capture === capture);
  }

  #remove(listener: Listener): void {
    listener.isRemoved = true;
    this.#listeners = this.#listeners.filter((other) => other !== listener);
  }
}

/** Treats an error like a rejection that nothing handles, which traps the turn unless it could be a task's outcome. */
export function reportError(error: unknown): void {
  void Promise.reject(error);
}
