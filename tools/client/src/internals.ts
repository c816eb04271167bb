/** The key under which a handle shows its parts to the hooks. The package does not export it. */
export const INTERNALS: unique symbol = Symbol('granary-client internals');
