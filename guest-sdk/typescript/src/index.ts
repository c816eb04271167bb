// The API of a grain. docs/reference/typescript.md describes it.

export type { BlobInfo, BlobRange, BlobResponseOptions, UploadOptions } from './blobs.ts';
export { type Codec, Uncarried } from './classes.ts';
export {
  type Caller,
  type Client,
  ctx,
  type ExecutionContext,
  type RestartOptions,
  type RetryOptions,
  type RunningTask,
  type Schedule,
  type SingleUseUrl,
  type Timing,
  type User,
  type WaitOptions,
} from './context.ts';
export {
  type Action,
  formerly,
  type GrainOptions,
  grain,
  http,
  type IndexOptions,
  type IndexRule,
  internal,
  nonAtomic,
  onClose,
  onDisconnect,
  onJoin,
  onLeave,
  onMessage,
  type RowOptions,
  read,
  row,
  serializable,
  signal,
  task,
  type UserRule,
  users,
} from './decorators.ts';
export type { Duration } from './durations.ts';
export { CallError, CancelledError, EffectError, GrainError, TimeoutError } from './errors.ts';
export { type FetchOptions, FetchResult } from './fetch.ts';
export { Log } from './log.ts';
export type { Count, Counting, Found, IndexValue, Lookup, Missing, Page, RowOf, Scan } from './lookups.ts';
export { secret } from './secret.ts';
export { type AcceptOptions, type BroadcastOptions, Socket, type SocketData } from './sockets.ts';
export { type RevokeOptions, signInCookie, signOutCookie, type TokenOptions } from './tokens.ts';
export { type Topic, topic } from './topic.ts';
export { type CustomVerifier, type Delivery, type Webhook, type WebhookOptions, webhook } from './webhooks.ts';

// The optional properties let the build tell these types apart, while any number or bigint can be assigned to them.

/** A safe integer. */
export type Int = number & { readonly granaryInt?: never };
/** A safe integer that is not negative. */
export type Uint = number & { readonly granaryUint?: never };
/** A signed 64-bit integer. */
export type Int64 = bigint & { readonly granaryInt64?: never };
/** An unsigned 64-bit integer. */
export type Uint64 = bigint & { readonly granaryUint64?: never };
