// Which seeds a simulation runs, and how it reports one that fails.

/** Unless the environment selects one. */
export function seedsBelow(count: number): bigint[] {
  const chosen = process.env.GRANARY_SEED;
  if (!chosen) return Array.from({ length: count }, (_, seed) => BigInt(seed));
  if (/^\d+$/.test(chosen) && BigInt(chosen) < 2n ** 64n) return [BigInt(chosen)];
  throw new RangeError(`invalid GRANARY_SEED \`${chosen}\`: expected an unsigned integer`);
}

export function seedFailure(seed: bigint, cause: unknown, history: string): Error {
  const advice = `Failed with seed ${seed}. To reproduce: GRANARY_SEED=${seed} npm test`;
  const message = cause instanceof Error ? cause.message : cause;
  return new Error(`${message}\n\nRecent turns and faults:\n${history}\n${advice}`, { cause });
}
