// What to use instead of the globals that scripts for Node.js or browsers expect, for errors of the build and of turns.

const ALTERNATIVES: Record<string, string> = {
  setImmediate: 'use `setTimeout` in a task, or `queueMicrotask`',
  process: 'use `ctx.config` for settings',
  Buffer: 'use `Uint8Array`, `TextEncoder` and `TextDecoder`',
  WebAssembly: 'use a package in pure JavaScript, or write that part as a Rust grain',
  WebSocket: 'clients subscribe to a `topic`',
  localStorage: "a grain's fields are durable",
  Intl: 'name the locales in grain.toml, as in `locales = ["en-US"]`',
};

export function alternativeTo(name: string): string | undefined {
  return Object.hasOwn(ALTERNATIVES, name) ? ALTERNATIVES[name] : undefined;
}

export function explainAbsence(name: string): string {
  const alternative = alternativeTo(name);
  return `\`${name}\` is not available in a grain${alternative ? `: ${alternative}` : ''}`;
}
