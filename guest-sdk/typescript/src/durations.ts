// Durations, which `ctx` otherwise takes as milliseconds and `@grain` as text.

const UNIT_MS: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Milliseconds, or a text such as `90s`, `15m`, `24h` or `7d`. */
export type Duration = number | `${number}${'s' | 'm' | 'h' | 'd'}`;

/** Throws unless the duration is from one second to `maxDays`. */
export function boundedMs(duration: Duration, option: string, maxDays: number): number {
  const ms = toMs(duration);
  // The lower bound catches seconds that were passed for milliseconds.
  if (ms >= 1000 && ms <= maxDays * Number(UNIT_MS.d)) return Math.ceil(ms);
  throw new RangeError(`\`${option}\` must be from '1s' to '${maxDays}d', or as many milliseconds, not ${duration}`);
}

/** The option `retryFor` of a call or request, which may also be zero. */
export function retryMs(duration: Duration | undefined): number | undefined {
  if (duration === undefined) return undefined;
  return toMs(duration) === 0 ? 0 : boundedMs(duration, 'retryFor', 365);
}

function toMs(duration: Duration): number {
  const [, count, unit = ''] = /^(\d+(?:\.\d+)?)([smhd])$/.exec(`${duration}`) ?? [];
  return typeof duration === 'number' ? duration : Number(count) * Number(UNIT_MS[unit]);
}
