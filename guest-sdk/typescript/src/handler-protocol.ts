// Requests and responses as JSON: docs/reference/handler-protocol.md.

import type { Forward } from './forward.ts';
import type { Schema } from './schema.ts';

export interface WireRequest {
  method: string;
  url: string;
  headers: [name: string, value: string][];
  /** Base64. */
  body: string;
}

export interface WireResponse extends Pick<WireRequest, 'headers' | 'body'> {
  status: number;
  forward?: Forward;
}

const TEXT: Schema = { type: 'string' };
const MESSAGE: Record<string, Schema> = {
  headers: { type: 'array', items: { type: 'array', prefixItems: [TEXT, TEXT], minItems: 2, maxItems: 2 } },
  body: { type: 'string', contentEncoding: 'base64' },
};

function object(title: string, properties: Record<string, Schema>, optional: Record<string, Schema> = {}): Schema {
  return { title, type: 'object', properties: { ...properties, ...optional }, required: Object.keys(properties) };
}

export const REQUEST_SCHEMA = object('Request', { method: TEXT, url: TEXT, ...MESSAGE });
export const RESPONSE_SCHEMA = object(
  'Response',
  { status: { type: 'integer', minimum: 200, maximum: 599 }, ...MESSAGE },
  { forward: object('Forward', { type: TEXT, key: TEXT, handler: TEXT }) },
);
