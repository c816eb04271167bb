// `ctx.blobs`: a grain's files, over the functions of `wit/blobs.wit`.

import { boundedMs, type Duration } from './durations.ts';
import { EffectError } from './errors.ts';
import { BLOB_HEADER, SANDBOX_HEADER } from './handler-protocol.ts';
import { host } from './runtime/host.ts';
import { callHost } from './runtime/host-functions.ts';
import type { Info } from './wit/generated.ts';

/** The start of the names of logs' segments. */
export const LOG_PREFIX = '.log/';
/** The host's limit on one list. */
export const PAGE = 1000;

/** A blob without its contents. */
export interface BlobInfo {
  name: string;
  /** In bytes. */
  size: number & { readonly granaryUint?: never };
  /** The BLAKE3 hash of the contents, in hexadecimal. */
  hash: string;
  /** The media type. */
  type: string;
}

/** A part of a blob, in bytes. What lies beyond the blob's end is left out. */
export interface BlobRange {
  offset?: number;
  /** By default, the rest. */
  length?: number;
}

export interface UploadOptions {
  /** The largest size. It counts for the quota until the upload has ended. */
  maxBytes: number;
  /**
   * The name of the grain's method that gets the `BlobInfo` when the file has arrived, with the present caller. It should be
   * `@internal`. The uploader gets its result, and the blob exists only if it succeeds.
   */
  method: string;
  /** The media type. By default, the uploader's `content-type`. */
  type?: string;
  /** How long the URL waits for its upload to begin: 15 minutes by default, and at most a day. */
  expiresIn?: Duration;
}

export interface BlobResponseOptions {
  /**
   * Such as `cache-control`. A `content-type` replaces the blob's. To have a browser save the file, set
   * `content-disposition` to `attachment; filename*=UTF-8''` and the percent-encoded name.
   */
  headers?: ConstructorParameters<typeof Headers>[0];
  /** `false` lets a browser run the file as a page of your application. Never set it for a file that a user has supplied. */
  sandbox?: boolean;
}

/** The grain's files. Changes commit with the turn, which sees its own. A refusal is an `EffectError`. */
export const blobs = {
  /** Creates or replaces a blob. A string is stored as UTF-8. The default `type` is `application/octet-stream`. */
  put(name: string, contents: string | ArrayBuffer | ArrayBufferView, options: { type?: string } = {}): BlobInfo {
    requireOptions(options, 'put', ['type']);
    return infoOf(callHost('blobs.put', own(name), bytesOf(contents), options.type ?? ''));
  },

  /** Reads a blob or a part of it, up to 4 MiB. Resolves to `undefined` if there is no such blob. */
  async get(name: string, range: BlobRange = {}): Promise<Uint8Array<ArrayBuffer> | undefined> {
    return read(name, range);
  },

  /** Like `get`, for a whole blob of UTF-8 text. Invalid sequences become U+FFFD. */
  async text(name: string): Promise<string | undefined> {
    const bytes = read(name, {});
    return bytes && host.decodeUtf8(bytes, false);
  },

  /** Describes a blob without reading from the store. */
  stat(name: string): BlobInfo | undefined {
    const found = callHost('blobs.stat', own(name));
    return found && infoOf(found);
  },

  /**
   * The blobs whose names have this prefix, in the order of the names' UTF-8 bytes: all of them, or the first `limit`. For
   * the next page, pass the last name as `after`.
   */
  list(prefix = '', options: { after?: string; limit?: number } = {}): BlobInfo[] {
    requireOptions(options, 'list', ['after', 'limit']);
    const { after = '', limit = Number.POSITIVE_INFINITY } = options;
    const found: BlobInfo[] = [];
    for (;;) {
      const wanted = Math.min(limit - found.length, PAGE);
      const page = callHost('blobs.entries', own(prefix), found.at(-1)?.name ?? after, wanted);
      found.push(...page.map(infoOf));
      if (page.length < PAGE) return found;
    }
  },

  /** Returns whether the blob existed. */
  delete(name: string): boolean {
    return callHost('blobs.delete', own(name));
  },

  /** Deletes the blobs whose names have this prefix, and returns their number. Logs keep their entries. */
  deleteAll(prefix: string): number {
    return callHost('blobs.delete-all', own(prefix));
  },

  /** Returns a secret path on the host, which takes one `PUT` with the file as its body. */
  uploadUrl(name: string, options: UploadOptions): string {
    requireOptions(options, 'uploadUrl', ['maxBytes', 'method', 'type', 'expiresIn']);
    const { maxBytes, method, type: contentType, expiresIn } = options;
    const expiresInMs = expiresIn === undefined ? undefined : boundedMs(expiresIn, 'expiresIn', 1);
    return callHost('blobs.upload-url', { name: own(name), maxBytes, method, contentType, expiresInMs });
  },

  /**
   * The response with which an `@http` method sends a blob, or one with the status 404. The host streams the contents after
   * the turn and answers range requests, so the body is empty here.
   */
  response(name: string, options: BlobResponseOptions = {}): Response {
    requireOptions(options, 'response', ['headers', 'sandbox']);
    // The name usually comes from the request, so a reserved one is only a file that does not exist.
    const found = isReserved(name) ? undefined : callHost('blobs.stat', name);
    if (!found) return new Response('there is no such file', { status: 404 });
    // Headers mark it, because routers copy responses to add their own.
    const headers = new Headers(options.headers);
    headers.set(BLOB_HEADER, `${found.hash} ${encodeURIComponent(name)}`);
    if (options.sandbox === false) headers.set(SANDBOX_HEADER, 'off');
    else headers.delete(SANDBOX_HEADER);
    return new Response(null, { headers });
  },
};

function read(name: string, range: BlobRange): Uint8Array<ArrayBuffer> | undefined {
  requireOptions(range, 'get', ['offset', 'length']);
  return callHost('blobs.get', own(name), range.offset ?? 0, range.length) as Uint8Array<ArrayBuffer> | undefined;
}

function isReserved(name: string): boolean {
  return typeof name === 'string' && name.startsWith(LOG_PREFIX);
}

function own(name: string): string {
  if (!isReserved(name)) return name;
  throw new EffectError('bad_arguments', `the names that begin with \`${LOG_PREFIX}\` are reserved for logs`);
}

/** A misspelt range would otherwise read the whole blob. */
function requireOptions(options: object, method: string, known: string[]): void {
  if (typeof options === 'object' && Object.keys(options).every((name) => known.includes(name))) return;
  throw new TypeError(`the options of \`ctx.blobs.${method}\` must be an object with only ${known.join(', ')}`);
}

function bytesOf(contents: string | ArrayBuffer | ArrayBufferView): Uint8Array {
  if (typeof contents === 'string') return host.encodeUtf8(contents);
  if (ArrayBuffer.isView(contents)) return new Uint8Array(contents.buffer, contents.byteOffset, contents.byteLength);
  if (contents instanceof ArrayBuffer) return new Uint8Array(contents);
  throw new TypeError("a blob's contents must be a string or bytes: for a `File`, pass `await file.bytes()`");
}

function infoOf({ name, size, hash, contentType }: Info): BlobInfo {
  return { name, size, hash, type: contentType };
}
