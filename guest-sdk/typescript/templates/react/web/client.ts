import { Client, visitorToken } from 'granary-client';

import type { Grains } from './grains.ts';

export const TYPE = 'react';

// Visitors need no login. For users who sign in, `token` is a function that asks your identity provider.
export const client = new Client<Grains, 'user'>({ url: location.origin, token: visitorToken(location.origin) });
