// The project's edition, which `granary build` reads from grain.toml.

const WARNING = `warning: building with edition 1 of the SDK. If a call or effect fails in a message, schedule or \
callback, edition 1 commits the turn and does not retry it. Edition 2 rolls it back and retries it or keeps a dead \
letter. It also rolls back a failed \`activate\`, refuses NaN in results and unsupported locales, and omits private \
fields from results.
To move, add \`edition = 2\` to grain.toml and run \`npm test\`. To stay, add \`edition = 1\`. See docs/guides/editions.md.`;

/** Warns if the project has selected none. */
export function readEdition(): number {
  const selected = process.env.GRANARY_EDITION;
  if (selected === '1' || selected === '2' || selected === '3') return Number(selected);
  if (selected) throw new Error(`unknown edition ${selected}: this release supports 1 to 3`);
  console.error(WARNING);
  return 1;
}
