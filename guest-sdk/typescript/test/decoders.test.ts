// The native decoders of arguments.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type Decoders from './guests/decoders.ts';
import { build, SEED, source } from './project.ts';

test('the native decoders agree with the plain ones', async () => {
  const modules = build({ 'a.ts': source('test/guests/decoders.ts').replaceAll("'../../", "'./.granary/sdk/") });
  const [accepted, refused] = await new TestHost(modules).grain<Decoders>('decoders', 'a').compare(SEED, 1000);
  assert.ok(accepted > 1000 && refused > 1000, `${accepted} accepted, ${refused} refused`);
});
