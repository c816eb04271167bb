import { call, json } from "./sdk/granary";

/** One counter for each key. */
class Counter {
  value: i64 = 0;

  /** Adds `n` and returns the new value. */
  add(n: i64): i64 {
    return this.value += n;
  }

  /** The value. */
  @read
  get(): i64 {
    return this.value;
  }

  /** Adds this counter's value to another counter and returns the other's new value. */
  mirror(to: string): i64 {
    return call<i64>("counter", to, "add", [json(this.value)]);
  }
}
