// The Granary SDK for AssemblyScript, release 0.6.0. A grain's source file imports this library, and the compiler
// transform `transform.mjs` finds the grain's methods and state in that file.
//
// The file's name is the grain type's name, and its first class is the grain. The class's fields are the state, and its
// public methods are the grain's methods. `@read` marks a read-only method, and `@internal` one that only grains and
// schedules may call. `@durability("relaxed")` on the class selects the durability mode.
//
// A method and everything that it calls commit together, or not at all. With `@nonAtomic`, each of its calls commits
// alone, and an error keeps its changes. But a message or schedule that fails after a failed call or effect is undone.
// An atomic method cannot call a non-atomic one. A `@read` method must not change the state; `granary dev` checks that.
//
// Values can be numbers, booleans, strings, arrays, and classes of the same file whose constructors take no arguments.
// A parameter whose type ends in `| null` is optional.
//
// AssemblyScript cannot catch exceptions. A failed call therefore returns a zero value, and execution continues. The
// calling method then fails with the same error when it returns, unless it calls `forgive`.
//
// Not supported: maps, concurrent calls, schemas for errors and classes, state that JSON cannot represent, outgoing
// HTTP, configuration, end users, events, and listing schedules.

/** The grain's key. */
export let key: string = "";
/** The request ID, which is the same in the logs of every grain that the request reaches. */
export let requestId: string = "";

/**
 * Makes the method fail with an application error, as in `return fail<u64>(409, "Sold out.", json("SoldOut"))`. The
 * arguments are an HTTP status from 400 to 599, a human-readable message and a machine-readable value. The error
 * undoes the method and its calls, unless the method is `@nonAtomic`.
 */
export function fail<Result>(status: u16, message: string, value: Json): Result {
  failure = new Failure(GUEST_ERROR, message, "guest_error", value.text, status);
  return zero<Result>();
}

/** Calls another grain and waits for its reply: `call<i64>("counter", "alice", "add", [json(5)])`. */
export function call<Result>(grain: string, to: string, method: string, args: Json[] = []): Result {
  const texts = [grain, to, method, toJson<Json[]>(args)].map<ArrayBuffer>((text) => encode(text));
  invoke(
    changetype<usize>(texts[0]), texts[0].byteLength, changetype<usize>(texts[1]), texts[1].byteLength,
    changetype<usize>(texts[2]), texts[2].byteLength, changetype<usize>(texts[3]), texts[3].byteLength, reply,
  );
  if (load<u8>(reply)) {
    const code = take(reply + 4), message = take(reply + 12);
    callFailed(code, message, load<u8>(reply, 20) ? take(reply + 24) : null);
    return zero<Result>();
  }
  const parsed = new Parser(take(reply + 4)).whole();
  const value = read<Result>(parsed ? parsed : new Parsed(""), method);
  if (wrong) callFailed("bad_reply", `invalid reply: ${wrong!}`);
  wrong = null;
  return value;
}

/**
 * Sends a one-way message when the turn commits: `send("counter", "alice", "add", [json(5)])`. It takes effect exactly
 * once. Returns false if the host refuses; the method then fails with the host's code, unless it calls `forgive`.
 */
export function send(grain: string, to: string, method: string, args: Json[] = [], delayMs: u64 = 0): bool {
  const texts = [grain, to, method, toJson<Json[]>(args)].map<ArrayBuffer>((text) => encode(text));
  importSend(
    changetype<usize>(texts[0]), texts[0].byteLength, changetype<usize>(texts[1]), texts[1].byteLength,
    changetype<usize>(texts[2]), texts[2].byteLength, changetype<usize>(texts[3]), texts[3].byteLength, delayMs, reply,
  );
  return isAccepted();
}

/** When a schedule runs. */
export class Timing {
  private constructor(public kind: i32, public ms: u64, public expression: string = "", public zone: string = "") {}

  /** Runs once, after a delay. */
  static after(delayMs: u64): Timing { return new Timing(0, delayMs); }
  /** Runs once, at a Unix time. */
  static at(unixMs: u64): Timing { return new Timing(1, unixMs); }
  /** Runs repeatedly, starting after one interval. */
  static every(intervalMs: u64): Timing { return new Timing(2, intervalMs); }
  /** Runs whenever the cron expression matches the local time in an IANA time zone. */
  static cron(expression: string, zone: string): Timing { return new Timing(3, 0, expression, zone); }
}

/**
 * Schedules a method of this grain, replacing any schedule of that name:
 * `schedule("tick", Timing.every(1000), "add", [json(1)])`. Returns false as `send` does.
 */
export function schedule(name: string, timing: Timing, method: string, args: Json[] = []): bool {
  const texts = [name, timing.expression, timing.zone, method, toJson<Json[]>(args)]
    .map<ArrayBuffer>((text) => encode(text));
  importSchedule(
    changetype<usize>(texts[0]), texts[0].byteLength, timing.kind, timing.ms,
    changetype<usize>(texts[1]), texts[1].byteLength, changetype<usize>(texts[2]), texts[2].byteLength,
    changetype<usize>(texts[3]), texts[3].byteLength, changetype<usize>(texts[4]), texts[4].byteLength, reply,
  );
  return isAccepted();
}

/** Cancels a schedule and returns whether it existed. */
export function cancel(name: string): bool {
  const text = encode(name);
  importCancel(changetype<usize>(text), text.byteLength, reply);
  return isAccepted() && load<u8>(reply, 4) != 0;
}

/** Deletes the grain and its schedules when the turn commits. Returns false as `send` does. */
export function deleteSelf(): bool {
  importDeleteSelf(reply);
  return isAccepted();
}

/** Reads a `result<_, refusal>`, and makes a refusal the method's failure. */
function isAccepted(): bool {
  if (!load<u8>(reply)) return true;
  const code = take(reply + 4);
  callFailed(code, take(reply + 12));
  return false;
}

/** Returns the code of the pending error that the method will fail with, or null. */
export function failed(): string | null {
  return failure ? failure!.code : null;
}

/** Whether the callee of a failed call committed its turn. */
export enum Committed { Yes, No, Unknown }

/**
 * After a failed call, returns whether the callee's turn was committed. Only a non-atomic callee commits an error.
 */
export function committed(): Committed {
  if (failure == null) return Committed.Yes;
  if (failure!.message.startsWith("the callee was rolled back: ")) return Committed.No;
  const code = failure!.code, propagated = failure!.message.startsWith("a call made by the method failed: ");
  if (propagated || code == "guest_error" || code == "reply_not_kept") return Committed.Yes;
  // Codes of calls whose turn didn't run, or left no trace.
  return [
    "bad_arguments", "chain_too_deep", "deadlock", "disk_reserve", "forbidden", "idempotency_full",
    "idempotency_mismatch", "mailbox_full", "memory_limit", "no_quorum", "not_implemented", "overloaded", "quota",
    "read_only_verb", "trap", "turn_timeout", "unauthenticated", "unknown_method", "unknown_type",
    "bad_cursor", "bad_row", "duplicate", "incomplete", "unknown_index",
  ].includes(code) ? Committed.No : Committed.Unknown;
}

/** Returns whether the failed call may have taken effect anyway. */
export function isInDoubt(): bool {
  return failure != null && failure!.code != "guest_error" && committed() != Committed.No;
}

/** Clears the pending error, so that the method can still succeed. */
export function forgive(): void {
  failure = null;
}

/** The severity of a log record. */
export enum Level { Trace, Debug, Info, Warn, Error }

/** Writes a log record. */
export function log(level: Level, message: string): void {
  const text = encode(message);
  writeLog(level, changetype<usize>(text), text.byteLength);
}

/** An encoded JSON value. */
export class Json {
  constructor(public text: string = "null") {}
}

/** Encodes a value as JSON. */
export function json<T>(value: T): Json {
  return new Json(toJson<T>(value));
}

/** Encodes a JSON object with a single member. */
export function object<T>(name: string, value: T): Json {
  return new Json(`{${quote(name)}:${toJson<T>(value)}}`);
}

// The rest of this file is the implementation. Its exports are for `transform.mjs` and the host.

// ---- Values to JSON ----

function toJson<T>(value: T): string {
  if (isReference<T>()) {
    if (!changetype<usize>(value)) return "null";
  }
  if (isString<T>()) return quote(changetype<string>(value));
  if (isFloat<T>()) assert(isFinite(value), "cannot encode infinity or NaN as JSON");
  if (isInteger<T>() || isFloat<T>()) return value.toString();
  if (isArray<T>()) return `[${value.map<string>((item) => toJson<valueof<T>>(item)).join(",")}]`;
  if (value instanceof Json) return (value as Json).text;
  return value.__save();
}

function quote(text: string): string {
  let quoted = '"', done = 0;
  for (let i = 0; i < text.length; i++) {
    const char = text.charCodeAt(i);
    if (char >= 0x20 && char != 0x22 && char != 0x5c) continue;
    quoted += text.slice(done, i) + (char < 0x20 ? "\\u" + char.toString(16).padStart(4, "0") : "\\" + text.charAt(i));
    done = i + 1;
  }
  return quoted + text.slice(done) + '"';
}

// ---- JSON to values ----

/** A JSON value that has been read. */
export class Parsed {
  /** Names of an object's items. */
  names: string[] = [];
  items: Parsed[] = [];

  /** The first character says which kind of value it is; a number has all its text, a string what it stands for. */
  constructor(public kind: string, public text: string = "") {}

  /** A field of an object, or `value` where it's missing. */
  field<T>(name: string, value: T): T {
    const at = this.names.indexOf(name);
    return at < 0 ? value : read<T>(this.items[at], name);
  }
}

/** What the last values to be read weren't, or null. */
let wrong: string | null = null;

function refuse<T>(name: string, wanted: string): T {
  if (!wrong) wrong = `\`${name}\` must be ${wanted}`;
  return zero<T>();
}

/** A value of this type; what is of another sets `wrong`. */
function read<T>(from: Parsed, name: string): T {
  const kind = from.kind;
  if (isNullable<T>()) {
    if (kind == "n") return changetype<T>(0);
  }
  if (isBoolean<T>()) return kind == "t" || kind == "f" ? <T>(kind == "t") : refuse<T>(name, "a boolean");
  if (isInteger<T>()) return readInteger<T>(from, name);
  if (isFloat<T>()) {
    const number = kind == "0" ? readFloat(from.text.toLowerCase()) : NaN;
    return isFinite(number) ? <T>number : refuse<T>(name, "a number");
  }
  if (isString<T>()) return kind == '"' ? changetype<T>(from.text) : refuse<T>(name, "a string");
  if (isArray<T>()) {
    const list = instantiate<T>();
    if (kind != "[") return refuse<T>(name, "an array");
    for (let i = 0; i < from.items.length; i++) list.push(read<valueof<T>>(from.items[i], name));
    return list;
  }
  const value = instantiate<T>();
  if (kind != "{") return refuse<T>(name, "an object");
  value.__load(from);
  return value;
}

/**
 * Of many digits and an exponent from 38 to 56 `parseFloat` of AssemblyScript 0.28 makes a number of this range that is
 * wrong by powers of ten. Read as a smaller number the last bit may differ.
 */
function readFloat(text: string): f64 {
  const number = parseFloat(text), size = Math.abs(number);
  if (size < 9e37 || size > 2e41) return number;
  const parts = text.split("e"), exponent = parts.length > 1 ? parseInt(parts[1]) : 0;
  return parseFloat(`${parts[0]}e${<i32>exponent - 30}`) * 1e30;
}

function readInteger<T>(from: Parsed, name: string): T {
  const bits: u64 = 8 * sizeof<T>(), minus = i32(from.text.startsWith("-"));
  const most = isSigned<T>() ? (u64.MAX_VALUE >> (65 - bits)) + minus : minus ? 0 : u64.MAX_VALUE >> (64 - bits);
  let number: u64 = 0, isWhole = from.kind == "0";
  for (let i = minus; i < from.text.length && isWhole; i++) {
    const digit: u64 = from.text.charCodeAt(i) - 0x30;
    isWhole = digit <= 9 && digit <= most && number <= (most - digit) / 10;
    number = 10 * number + digit;
  }
  if (!isWhole) return refuse<T>(name, `${isSigned<T>() ? "an int" : "a uint"}${bits}`);
  return <T>(minus ? 0 - number : number);
}

function zero<T>(): T {
  if (isString<T>()) return changetype<T>("");
  if (isReference<T>()) return isNullable<T>() ? changetype<T>(0) : instantiate<T>();
  return <T>0;
}

/** Reads a JSON text. */
class Parser {
  private at: i32 = 0;

  constructor(private text: string) {}

  /** The value that is the whole of the text, or null. */
  whole(): Parsed | null {
    const value = this.value(128);
    return this.peek() == "" ? value : null;
  }

  /** The next character behind spaces; empty at the end. */
  private peek(): string {
    while (this.at < this.text.length && " \t\r\n".includes(this.text.charAt(this.at))) this.at++;
    return this.text.charAt(this.at);
  }

  private skips(char: string): bool {
    if (this.peek() != char) return false;
    this.at++;
    return true;
  }

  private value(levels: i32): Parsed | null {
    const kind = this.peek();
    if (kind == '"') return this.string();
    if (kind == "[" || kind == "{") return levels ? this.list(kind, levels) : null;
    const begin = this.at;
    while (this.at < this.text.length && !' \t\r\n,:]}"'.includes(this.text.charAt(this.at))) this.at++;
    const word = this.text.slice(begin, this.at);
    if (word == "null" || word == "true" || word == "false") return new Parsed(kind);
    return (kind >= "0" && kind <= "9") || (kind == "-" && word.length > 1) ? new Parsed("0", word) : null;
  }

  private list(kind: string, levels: i32): Parsed | null {
    const list = new Parsed(kind), end = kind == "[" ? "]" : "}";
    this.at++;
    if (this.skips(end)) return list;
    do {
      if (kind == "{") {
        const name = this.peek() == '"' ? this.string() : null;
        if (!name || !this.skips(":")) return null;
        list.names.push(name.text);
      }
      const item = this.value(levels - 1);
      if (!item) return null;
      list.items.push(item);
    } while (this.skips(","));
    return this.skips(end) ? list : null;
  }

  private string(): Parsed | null {
    let text = "", done = ++this.at;
    for (; this.at < this.text.length; this.at++) {
      const char = this.text.charCodeAt(this.at);
      if (char == 0x22) return new Parsed('"', text + this.text.slice(done, this.at++));
      if (char != 0x5c) continue;
      text += this.text.slice(done, this.at);
      const escape = this.text.charAt(++this.at), place = "bfnrt".indexOf(escape);
      if (escape == "u") {
        text += String.fromCharCode(<i32>parseInt(this.text.substr(this.at + 1, 4), 16));
        this.at += 4;
      } else {
        text += place < 0 ? escape : "\b\f\n\r\t".charAt(place);
      }
      done = this.at + 1;
    }
    return null;
  }
}

// ---- The grain, as `transform.mjs` hands it over ----

let description: string = "";
let run!: (method: string, args: Parsed) => string;
let save!: () => string;
let restore!: (saved: Parsed) => void;

/** Called once by the grain's file. `call` gives a method's result as JSON, or "" when there is none. */
export function serve(
  describe: string, call: (method: string, args: Parsed) => string, toJson: () => string,
  fromJson: (saved: Parsed) => void,
): void {
  description = describe;
  run = call;
  save = toJson;
  restore = fromJson;
}

/** An argument by its place. Optional ones may be missing at the end. */
export function argument<T>(args: Parsed, place: i32, name: string): T {
  return read<T>(place < args.items.length ? args.items[place] : new Parsed("n"), name);
}

/** Whether an argument was of a wrong type: then the method doesn't run. */
export function isRefused(): bool {
  if (wrong) failure = new Failure(BAD_ARGUMENTS, wrong!, "bad_arguments");
  return wrong != null;
}

// ---- The ABI of `wit/` ----

const BAD_ARGUMENTS: u8 = 0, UNKNOWN_METHOD: u8 = 1, GUEST_ERROR: u8 = 2, CALL_FAILED: u8 = 3;

class Failure {
  constructor(
    public kind: u8, public message: string, public code: string, public value: string | null = null,
    public status: u16 = 0,
  ) {}
}

/** What the turn will end with instead of a result. */
let failure: Failure | null = null;
/** The code of the turn's last failed call or effect. It tells the host that a later error is not the method's alone. */
let cause: string | null = null;

function callFailed(code: string, message: string, value: string | null = null): void {
  cause = code;
  failure = new Failure(CALL_FAILED, message, code, value);
}

/** `result<list<u8>, call-error>` and `result<list<u8>, fault>`. */
const reply = memory.data(32, 4), area = memory.data(44, 4);
/** Keeps the bytes that `area` points to until the host has read them. */
let sent: ArrayBuffer[] = [];

@external("granary:grain/calls@0.1.0", "invoke")
declare function invoke(
  grain: usize, grainLength: usize, key: usize, keyLength: usize, method: usize, methodLength: usize,
  args: usize, argsLength: usize, reply: usize,
): void;

@external("granary:grain/effects@0.1.0", "send")
declare function importSend(
  grain: usize, grainLength: usize, key: usize, keyLength: usize, method: usize, methodLength: usize,
  args: usize, argsLength: usize, delayMs: u64, reply: usize,
): void;

@external("granary:grain/effects@0.1.0", "schedule")
declare function importSchedule(
  name: usize, nameLength: usize, kind: i32, ms: u64, cron: usize, cronLength: usize, zone: usize, zoneLength: usize,
  method: usize, methodLength: usize, args: usize, argsLength: usize, reply: usize,
): void;

@external("granary:grain/effects@0.1.0", "cancel")
declare function importCancel(name: usize, nameLength: usize, reply: usize): void;

@external("granary:grain/effects@0.1.0", "delete-self")
declare function importDeleteSelf(reply: usize): void;

@external("granary:grain/log@0.1.0", "write")
declare function writeLog(level: i32, text: usize, length: usize): void;

@external("wasi_snapshot_preview1", "random_get")
declare function random(to: usize, length: usize): i32;

/** Half a surrogate pair has no UTF-8: it ends the turn. */
function encode(text: string): ArrayBuffer {
  return String.UTF8.encode(text, false, String.UTF8.ErrorMode.ERROR);
}

/** Stores pointer and length of a text's bytes. */
function put(at: usize, text: string): void {
  const bytes = encode(text);
  sent.push(bytes);
  store<usize>(at, changetype<usize>(bytes));
  store<usize>(at, bytes.byteLength, 4);
}

/** The text that the host has put into a buffer, which is freed. */
function receive(at: usize, length: usize): string {
  const text = String.UTF8.decodeUnsafe(at, length);
  heap.free(at);
  return text;
}

function take(at: usize): string {
  return receive(load<usize>(at), load<usize>(at, 4));
}

/** Ends an exported function: with `value`, unless there is a failure. */
function finish(value: string): usize {
  memory.fill(area, 0, 44);
  if (!failure) {
    put(area + 4, value);
    return area;
  }
  const fault = failure!;
  store<u8>(area, 1);
  store<u8>(area, fault.kind, 4);
  put(area + 8, fault.message);
  if (fault.value) {
    store<u8>(area, 1, 16);
    put(area + 20, fault.value!);
  }
  if (fault.status) {
    store<u8>(area, 1, 28);
    store<u16>(area, fault.status, 30);
  }
  if (cause) {
    store<u8>(area, 1, 32);
    put(area + 36, cause!);
  }
  return area;
}

export function abi_realloc(old: usize, oldLength: usize, align: usize, length: usize): usize {
  return heap.alloc(length); // The host asks for new buffers only.
}

export function abi_describe(): usize {
  put(area, description);
  return area;
}

export function abi_call(
  keyAt: usize, keyLength: usize, idAt: usize, idLength: usize, methodAt: usize, methodLength: usize, argsAt: usize,
  argsLength: usize,
): usize {
  key = receive(keyAt, keyLength);
  requestId = receive(idAt, idLength);
  const method = receive(methodAt, methodLength), args = new Parser(receive(argsAt, argsLength)).whole();
  const value = args ? run(method, args) : refuse<string>("args", "at most 128 levels deep");
  if (isRefused()) return finish("");
  if (!value.length && !failure) failure = new Failure(UNKNOWN_METHOD, `unknown method \`${method}\``, "");
  return finish(value);
}

export function abi_save(): usize {
  return finish(save());
}

/**
 * Fields may have come or have gone. Both at once is most likely a new name: the grain stays on its revision, as the
 * field's value would be lost.
 */
export function abi_load(
  keyAt: usize, keyLength: usize, idAt: usize, idLength: usize, version: u32, savedAt: usize, savedLength: usize,
): usize {
  key = receive(keyAt, keyLength);
  requestId = receive(idAt, idLength);
  const saved = new Parser(receive(savedAt, savedLength)).whole(), names = new Parser(save()).whole()!.names;
  let found = 0;
  for (let i = 0; i < names.length && saved; i++) found += i32(saved.names.includes(names[i]));
  if (!saved || (found < names.length && found < saved.names.length)) wrong = "saved field names do not match: was a field renamed?";
  else restore(saved);
  if (wrong) failure = new Failure(GUEST_ERROR, wrong!, "guest_error");
  return finish("");
}

/** `abi_load` has looked at the state. */
export function abi_check(keyAt: usize, keyLength: usize, idAt: usize, idLength: usize): usize {
  heap.free(keyAt);
  heap.free(idAt);
  return finish("");
}

/** The host has read the result: a turn's end. */
export function abi_end(result: usize): void {
  failure = null;
  cause = null;
  wrong = null;
  sent = [];
}

/** Takes the place of `abort`: its message goes into a log record and to the caller. */
export function abi_abort(message: string | null, file: string | null, line: u32, column: u32): void {
  log(Level.Error, `panicked: ${message ? message : "abort"} at ${file ? file : "?"}:${line}`);
  unreachable();
}

/** Takes the place of `seed`, from which `Math.random` begins. */
export function abi_seed(): f64 {
  random(reply, 8);
  return reinterpret<f64>(load<u64>(reply));
}
