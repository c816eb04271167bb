// Durations in options, such as a token's lifetime.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boundedMs } from '../src/durations.ts';

test('each unit has its length', () => {
  const lengths = (['90s', '15m', '2h', '7d', 1500] as const).map((duration) => boundedMs(duration, 'lifetime', 7));
  assert.deepEqual(lengths, [90_000, 900_000, 7_200_000, 604_800_000, 1500]);
});

test('a duration outside its bounds is refused, and the error names the option', () => {
  for (const duration of ['169h', 999] as const) {
    assert.throws(() => boundedMs(duration, 'lifetime', 7), /`lifetime` must be from '1s' to '7d'/);
  }
});
