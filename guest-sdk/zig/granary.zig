//! The Granary SDK for Zig, release 0.6.0. This file is the root module of a grain and implements the ABI of `wit/`.
//!
//! Your source file is the module `grain`, and like every Zig file it is a struct. Its fields are the state and must
//! have default values. Its public functions that take `self: *@This()` are the grain's methods, and those that take
//! `self: *const @This()` are read-only methods. Doc comments (`//!`, `///`) and parameter names become part of the
//! type's description. Arguments, results and the state can have any type that `std.json` reads and writes.
//!
//! A method and everything that it calls commit together, or not at all, unless `Options.non_atomic` lists it.
//!
//! All memory persists between turns, except for allocations from `turn`, which are freed when the turn ends. The
//! strings and slices that a method receives are allocated there, so copy them with `gpa` to keep them in the state.
//!
//! Not supported: concurrent calls, error schemas, state that JSON cannot represent, outgoing HTTP, configuration, end
//! users, events, and listing schedules.

const std = @import("std");
const Grain = @import("grain");
const source = @embedFile("grain");

/// The options of a grain type. Declare them in your file:
/// `pub const options: granary.Options = .{ .durability = .relaxed };`
pub const Options = struct {
    /// The grain type's name. The default is the name of the file.
    name: []const u8 = @typeName(Grain),
    /// When a turn's changes become durable, relative to its reply.
    durability: enum { committed, relaxed, @"volatile" } = .committed,
    /// Which of the hosts that hold a grain's replicas activates it.
    placement: enum { primary, @"prefer-local", random, balanced } = .primary,
    /// Whether each call runs in a fresh instance.
    stateless: bool = false,
    /// The state version. If your file defines `pub fn migrate(version: u32, saved: std.json.Value) !@This()`, every
    /// upgrade calls it with the saved state and its version.
    version: u32 = 1,
    /// The methods that only grains and schedules may call.
    internal: []const []const u8 = &.{},
    /// The methods whose calls each commit alone, and whose errors keep their changes. But a message or schedule that
    /// fails after a failed call or effect is undone. An atomic method cannot call them.
    non_atomic: []const []const u8 = &.{},
};

/// The allocator for memory that persists between turns.
pub const gpa = std.heap.wasm_allocator;
/// The allocator for memory that is freed when the turn ends.
pub const turn = arena.allocator();
/// The grain's key.
pub var key: []const u8 = "";
/// The request ID, which is the same in the logs of every grain that the request reaches.
pub var request_id: []const u8 = "";

/// Creates an application error for a method to return, from an HTTP status (400 to 599), a human-readable message and
/// a machine-readable value. Any other Zig error gets status 422, with its name as the value. An error undoes the
/// method and its calls, unless the method is non-atomic.
pub fn fail(status: u16, message: []const u8, value: anytype) error{Refused} {
    fault = .{
        .kind = .guest_error,
        .message = .of(message),
        .has_value = true,
        .value = .of(write(value)),
        .has_status = true,
        .status = status,
        .has_code = cause != null,
        .code = cause orelse .{},
    };
    return error.Refused;
}

/// Calls another grain and waits for its reply: `try call(i64, "counter", "alice", "add", .{5})`. A method that returns
/// `error.CallFailed` propagates the call's failure to its own caller.
pub fn call(
    comptime Reply: type,
    grain: []const u8,
    to: []const u8,
    method: []const u8,
    args: anytype,
) error{CallFailed}!Reply {
    const json = if (args.len == 0) "[]" else write(args);
    var reply: CallResult = undefined;
    invoke(grain.ptr, grain.len, to.ptr, to.len, method.ptr, method.len, json.ptr, json.len, &reply);
    const failure = if (reply.is_error) reply.content.failure else blk: {
        const wrong = if (read(Reply, turn, reply.content.value.slice())) |value| return value else |wrong| wrong;
        const message = print("invalid reply from `{s}`: {t}", .{ method, wrong });
        break :blk CallFailure{ .code = .of("bad_reply"), .message = .of(message) };
    };
    return callFailed(failure);
}

/// Sends a one-way message when the turn commits: `try send("counter", "alice", "add", .{5})`. It takes effect exactly
/// once. A method that returns the error fails with the code of the host's refusal.
pub fn send(grain: []const u8, to: []const u8, method: []const u8, args: anytype) error{CallFailed}!void {
    return sendAfter(0, grain, to, method, args);
}

/// Sends a message after a delay.
pub fn sendAfter(
    delay_ms: u64,
    grain: []const u8,
    to: []const u8,
    method: []const u8,
    args: anytype,
) error{CallFailed}!void {
    const json = if (args.len == 0) "[]" else write(args);
    var reply: EffectResult = undefined;
    effects.send(grain.ptr, grain.len, to.ptr, to.len, method.ptr, method.len, json.ptr, json.len, delay_ms, &reply);
    try reply.check();
}

/// When a schedule runs.
pub const Timing = union(enum) {
    /// Once, after this delay.
    after_ms: u64,
    /// Once, at this Unix time.
    at_ms: u64,
    /// Repeatedly, starting after one interval.
    every_ms: u64,
    /// Whenever the cron expression matches the local time in an IANA time zone.
    cron: struct { expression: []const u8, zone: []const u8 },
};

/// Schedules a method of this grain, replacing any schedule of that name:
/// `try schedule("tick", .{ .every_ms = 1000 }, "add", .{1})`.
pub fn schedule(name: []const u8, timing: Timing, method: []const u8, args: anytype) error{CallFailed}!void {
    const json = if (args.len == 0) "[]" else write(args);
    const kind: u32, const ms: u64, const cron: []const u8, const zone: []const u8 = switch (timing) {
        .after_ms => |delay| .{ 0, delay, "", "" },
        .at_ms => |time| .{ 1, time, "", "" },
        .every_ms => |interval| .{ 2, interval, "", "" },
        .cron => |given| .{ 3, 0, given.expression, given.zone },
    };
    var reply: EffectResult = undefined;
    effects.schedule(
        name.ptr,
        name.len,
        kind,
        ms,
        cron.ptr,
        cron.len,
        zone.ptr,
        zone.len,
        method.ptr,
        method.len,
        json.ptr,
        json.len,
        &reply,
    );
    try reply.check();
}

/// Cancels a schedule and returns whether it existed.
pub fn cancel(name: []const u8) error{CallFailed}!bool {
    var reply: EffectResult = undefined;
    effects.cancel(name.ptr, name.len, &reply);
    try reply.check();
    return reply.content.existed;
}

/// Deletes the grain and its schedules when the turn commits.
pub fn deleteSelf() error{CallFailed}!void {
    var reply: EffectResult = undefined;
    effects.deleteSelf(&reply);
    try reply.check();
}

/// Whether the callee of a failed call committed its turn.
pub const Committed = enum { yes, no, unknown };

/// Returns whether the callee of the last failed call committed its turn. Only a non-atomic one commits an error.
pub fn committed() Committed {
    const code = fault.code.slice();
    if (std.mem.startsWith(u8, fault.message.slice(), "the callee was rolled back: ")) return .no;
    if (std.mem.eql(u8, code, "guest_error") or std.mem.eql(u8, code, "reply_not_kept")) return .yes;
    if (std.mem.startsWith(u8, fault.message.slice(), "a call made by the method failed: ")) return .yes;
    // Codes of calls whose turn didn't run, or left no trace.
    const without_effect = [_][]const u8{
        "bad_arguments",    "chain_too_deep", "deadlock",       "disk_reserve",    "forbidden",
        "idempotency_full", "mailbox_full",   "memory_limit",   "no_quorum",       "not_implemented",
        "overloaded",       "quota",          "read_only_verb", "trap",            "idempotency_mismatch",
        "turn_timeout",     "unknown_method", "unknown_type",   "unauthenticated", "bad_cursor",
        "bad_row",          "duplicate",      "incomplete",     "unknown_index",
    };
    for (without_effect) |known| if (std.mem.eql(u8, known, code)) return .no;
    return .unknown;
}

/// Returns whether the last failed call may have taken effect anyway.
pub fn isInDoubt() bool {
    if (fault.kind != .call_failed or std.mem.eql(u8, fault.code.slice(), "guest_error")) return false;
    return committed() != .no;
}

/// Sends the output of `std.log` to the host's log.
pub const std_options: std.Options = .{ .logFn = log };
/// A panic rolls back the turn. Its message is logged and returned to the caller.
pub const panic = std.debug.FullPanic(lastWords);

fn log(comptime level: std.log.Level, comptime _: @EnumLiteral(), comptime format: []const u8, args: anytype) void {
    const message = print(format, args);
    const levels = .{ .debug = 1, .info = 2, .warn = 3, .err = 4 };
    writeLog(@field(levels, @tagName(level)), message.ptr, message.len);
}

fn lastWords(message: []const u8, _: ?usize) noreturn {
    var text: [1024]u8 = undefined;
    const words = std.fmt.bufPrint(&text, "panicked: {s}", .{message}) catch message;
    writeLog(4, words.ptr, words.len);
    @trap();
}

// ---- The state ----

var state: Grain = .{};
// Most turns find room in `buffer`. The allocator behind it takes 64 KiB for each size of block.
var buffer: [16 << 10]u8 = undefined;
var buffer_first: std.heap.BufferFirstAllocator = .init(&buffer, gpa);
var arena: std.heap.ArenaAllocator = .init(buffer_first.allocator());

fn print(comptime format: []const u8, args: anytype) []const u8 {
    return std.fmt.allocPrint(turn, format, args) catch @panic("out of memory");
}

fn write(value: anytype) []const u8 {
    return std.json.Stringify.valueAlloc(turn, value, .{}) catch @panic("out of memory");
}

fn read(comptime T: type, allocator: std.mem.Allocator, json: []const u8) !T {
    const options: std.json.ParseOptions = .{ .ignore_unknown_fields = true, .allocate = .alloc_always };
    var scanner: std.json.Scanner = .initCompleteInput(turn, json);
    return std.json.parseFromTokenSourceLeaky(T, allocator, &scanner, options);
}

/// Fields may have come or have gone. Both at once is most likely a new name: the grain stays on its revision, as the
/// field's value would be lost.
fn load(version: u32, json: []const u8) !void {
    const saved = try read(std.json.Value, turn, json);
    if (@hasDecl(Grain, "migrate")) {
        state = try Grain.migrate(version, saved);
        return;
    }
    if (saved != .object) return error.NoObject;
    const names = std.meta.fieldNames(Grain);
    var found: usize = 0;
    for (names) |name| found += @intFromBool(saved.object.contains(name));
    if (found < names.len and found < saved.object.count()) return error.RenamedField;
    state = try read(Grain, gpa, json);
}

// ---- Methods ----

/// The names of all public functions that take the grain.
const methods = blk: {
    var names: []const []const u8 = &.{};
    for (std.meta.declarations(Grain)) |name| {
        const info = @typeInfo(@TypeOf(@field(Grain, name)));
        if (info != .@"fn" or info.@"fn".param_types.len == 0) continue;
        const Self = info.@"fn".param_types[0];
        if (Self == *Grain or Self == *const Grain) names = names ++ .{name};
    }
    break :blk names;
};

fn run(comptime name: []const u8, json: []const u8) !Bytes {
    const method = @field(Grain, name);
    var args: std.meta.ArgsTuple(@TypeOf(method)) = undefined;
    args[0] = &state;
    var scanner: std.json.Scanner = .initCompleteInput(turn, json);
    std.debug.assert(try scanner.next() == .array_begin);
    inline for (comptime paramNames(name), 1..) |param, i| {
        args[i] = next(@TypeOf(args[i]), &scanner) catch |wrong| {
            const wanted = @typeName(@TypeOf(args[i]));
            const message = print("argument `{s}` of `{s}`: {t}, expected {s}", .{ param, name, wrong, wanted });
            fault = .{ .kind = .bad_arguments, .message = .of(message) };
            return error.Refused;
        };
    }
    const result = @call(.auto, method, args);
    const value = if (@typeInfo(@TypeOf(result)) == .error_union) try result else result;
    return .of(if (@TypeOf(value) == void) "null" else write(value));
}

/// The next argument. Optional ones may be missing at the end.
fn next(comptime T: type, scanner: *std.json.Scanner) !T {
    const kind = try scanner.peekNextTokenType();
    if (kind == .array_end) return if (@typeInfo(T) == .optional) null else error.Missing;
    // `std.json` takes numbers in quotes, and lists of numbers as texts.
    const wanted: std.json.TokenType = if (T == []const u8) .string else if (isNumber(T)) .number else kind;
    if (kind != wanted) return error.UnexpectedToken;
    const options: std.json.ParseOptions = .{
        .max_value_len = scanner.input.len,
        .allocate = .alloc_if_needed,
        .ignore_unknown_fields = true,
    };
    return std.json.innerParse(T, turn, scanner, options);
}

fn isNumber(comptime T: type) bool {
    return @typeInfo(T) == .int or @typeInfo(T) == .float;
}

// ---- The description: types, and what the source says ----

const Raw = struct {
    json: []const u8,

    pub fn jsonStringify(self: Raw, writer: anytype) !void {
        try writer.print("{s}", .{self.json});
    }
};

fn describe() []const u8 {
    const options: Options = if (@hasDecl(Grain, "options")) Grain.options else .{};
    var described: [methods.len]Raw = undefined;
    inline for (methods, &described) |name, *method| {
        const info = @typeInfo(@TypeOf(@field(Grain, name))).@"fn";
        const names = comptime paramNames(name);
        var params: [names.len]struct { name: []const u8, schema: Raw, required: bool } = undefined;
        inline for (names, info.param_types[1..], &params) |param, T, *to| {
            to.* = .{
                .name = param,
                .schema = .{ .json = comptime schema(T.?) },
                .required = @typeInfo(T.?) != .optional,
            };
        }
        method.json = write(.{
            .name = name,
            .doc = comptime comment("///", source[0..place(name)]),
            .kind = if (info.param_types[0] == *const Grain) "read" else "write",
            .visibility = if (contains(options.internal, name)) "internal" else "public",
            .non_atomic = contains(options.non_atomic, name),
            .params = params,
            .result = Raw{ .json = comptime schema(info.return_type.?) },
            .@"error" = null,
        });
    }
    // A misspelled name would leave its method public or atomic.
    inline for (options.internal ++ options.non_atomic) |name| _ = comptime place(name);
    const doc = comptime comment("//!", source[0 .. std.mem.indexOf(u8, source, "\n\n") orelse 0]);
    return write(.{
        .edition = 3,
        .name = options.name,
        .doc = doc,
        .durability = options.durability,
        .placement = options.placement,
        .stateless = options.stateless,
        .version = options.version,
        .methods = described,
    });
}

fn contains(names: []const []const u8, name: []const u8) bool {
    for (names) |listed| if (std.mem.eql(u8, listed, name)) return true;
    return false;
}

fn schema(comptime T: type) []const u8 {
    return switch (@typeInfo(T)) {
        .void => "{\"type\":\"null\"}",
        .bool => "{\"type\":\"boolean\"}",
        .float => "{\"type\":\"number\"}",
        .int => |int| std.fmt.comptimePrint(switch (int.signedness) {
            .signed => "{{\"type\":\"integer\",\"format\":\"int{d}\"}}",
            .unsigned => "{{\"type\":\"integer\",\"format\":\"uint{d}\",\"minimum\":0}}",
        }, .{int.bits}),
        .error_union => |result| schema(result.payload),
        .optional => |optional| "{\"anyOf\":[" ++ schema(optional.child) ++ ",{\"type\":\"null\"}]}",
        .pointer => |pointer| switch (pointer.child) {
            u8 => "{\"type\":\"string\"}",
            else => "{\"type\":\"array\",\"items\":" ++ schema(pointer.child) ++ "}",
        },
        else => "true",
    };
}

/// Where a method's line begins in the source.
fn place(comptime method: []const u8) usize {
    @setEvalBranchQuota(100 * source.len);
    const line = "pub fn " ++ method ++ "(";
    return std.mem.indexOf(u8, source, line) orelse @compileError("`" ++ line ++ "` not found in the grain's file");
}

/// The lines at the end of `before` that begin with `mark`.
fn comment(comptime mark: []const u8, comptime before: []const u8) []const u8 {
    @setEvalBranchQuota(100 * source.len);
    var text: []const u8 = "";
    var lines = std.mem.splitBackwardsScalar(u8, std.mem.trimEnd(u8, before, " \n"), '\n');
    while (lines.next()) |line| {
        const trimmed = std.mem.trim(u8, line, " ");
        if (!std.mem.startsWith(u8, trimmed, mark)) break;
        text = std.mem.trim(u8, trimmed[mark.len..], " ") ++ (if (text.len > 0) "\n" else "") ++ text;
    }
    return text;
}

/// The names of a method's parameters behind `self`.
fn paramNames(comptime method: []const u8) []const []const u8 {
    const count = @typeInfo(@TypeOf(@field(Grain, method))).@"fn".param_types.len;
    var names: [count][]const u8 = undefined;
    var at = place(method) + "pub fn (".len + method.len;
    for (&names) |*name| {
        const colon = std.mem.indexOfScalarPos(u8, source, at, ':').?;
        name.* = std.mem.trim(u8, source[at..colon], " \n");
        // The type ends at a comma or parenthesis that isn't within others.
        var depth: usize = 0;
        at = colon;
        while (depth > 0 or (source[at] != ',' and source[at] != ')')) : (at += 1) switch (source[at]) {
            '(', '[', '{' => depth += 1,
            ')', ']', '}' => depth -= 1,
            else => {},
        };
        at += 1;
    }
    const found = names;
    return found[1..];
}

// ---- The ABI of `wit/` ----

const Bytes = extern struct {
    ptr: [*]const u8 = "",
    len: usize = 0,

    fn of(bytes: []const u8) Bytes {
        return .{ .ptr = bytes.ptr, .len = bytes.len };
    }

    fn slice(self: Bytes) []const u8 {
        return self.ptr[0..self.len];
    }
};

const Fault = extern struct {
    kind: enum(u8) { bad_arguments, unknown_method, guest_error, call_failed } = .guest_error,
    message: Bytes = .{},
    has_value: bool = false,
    value: Bytes = .{},
    has_status: bool = false,
    status: u16 = 0,
    has_code: bool = false,
    code: Bytes = .{},
};

/// `result<list<u8>, fault>`
const Result = extern struct {
    is_fault: bool,
    content: extern union { value: Bytes, fault: Fault },
};

const CallFailure = extern struct { code: Bytes, message: Bytes, has_value: bool = false, value: Bytes = .{} };

/// `result<list<u8>, call-error>`
const CallResult = extern struct {
    is_error: bool,
    content: extern union { value: Bytes, failure: CallFailure },
};

extern "granary:grain/calls@0.1.0" fn invoke(
    grain: [*]const u8,
    grain_len: usize,
    to: [*]const u8,
    to_len: usize,
    method: [*]const u8,
    method_len: usize,
    args: [*]const u8,
    args_len: usize,
    reply: *CallResult,
) void;

/// `result<_, refusal>` and `result<bool, refusal>`
const EffectResult = extern struct {
    is_error: bool,
    content: extern union { existed: bool, refusal: extern struct { code: Bytes, message: Bytes } },

    fn check(self: *const EffectResult) error{CallFailed}!void {
        if (!self.is_error) return;
        const refusal = self.content.refusal;
        return callFailed(.{ .code = refusal.code, .message = refusal.message });
    }
};

const effects = struct {
    const Text = [*]const u8;
    const send = import(
        "send",
        fn (Text, usize, Text, usize, Text, usize, Text, usize, u64, *EffectResult) callconv(.c) void,
    );
    const schedule = import(
        "schedule",
        fn (Text, usize, u32, u64, Text, usize, Text, usize, Text, usize, Text, usize, *EffectResult) callconv(.c) void,
    );
    const cancel = import("cancel", fn (Text, usize, *EffectResult) callconv(.c) void);
    const deleteSelf = import("delete-self", fn (*EffectResult) callconv(.c) void);

    fn import(comptime name: []const u8, comptime Function: type) *const Function {
        return @extern(*const Function, .{ .name = name, .library_name = "granary:grain/effects@0.1.0" });
    }
};

const writeLog = @extern(*const fn (level: u32, text: [*]const u8, len: usize) callconv(.c) void, .{
    .name = "write",
    .library_name = "granary:grain/log@0.1.0",
});

/// The fault that `error.Refused` and `error.CallFailed` stand for.
var fault: Fault = .{};
var result_area: Result = undefined;
var description: Bytes = .{};
/// The code of the turn's last failed call or effect. It tells the host that a later error is not the method's alone.
var cause: ?Bytes = null;

fn callFailed(failure: CallFailure) error{CallFailed} {
    cause = failure.code;
    fault = .{
        .kind = .call_failed,
        .message = failure.message,
        .has_value = failure.has_value,
        .value = failure.value,
        .has_code = true,
        .code = failure.code,
    };
    return error.CallFailed;
}

fn finish(result: anyerror!Bytes) *Result {
    result_area = if (result) |value| .{ .is_fault = false, .content = .{ .value = value } } else |failure| blk: {
        if (failure != error.Refused and failure != error.CallFailed) fail(422, @errorName(failure), failure) catch {};
        break :blk .{ .is_fault = true, .content = .{ .fault = fault } };
    };
    return &result_area;
}

export fn cabi_realloc(_: ?*anyopaque, _: usize, _: usize, size: usize) [*]u8 {
    // The host asks for new buffers only. An empty one, as for the empty method name, would lie outside the memory.
    return (turn.alloc(u8, @max(size, 1)) catch @panic("out of memory")).ptr;
}

export fn @"granary:grain/handler@0.1.0#describe"() *Bytes {
    description = .of(describe());
    return &description;
}

export fn @"granary:grain/handler@0.1.0#call"(
    key_ptr: [*]u8,
    key_len: usize,
    id_ptr: [*]u8,
    id_len: usize,
    name: [*]u8,
    name_len: usize,
    args: [*]u8,
    args_len: usize,
) *Result {
    key = key_ptr[0..key_len];
    request_id = id_ptr[0..id_len];
    inline for (methods) |method| {
        if (std.mem.eql(u8, method, name[0..name_len])) return finish(run(method, args[0..args_len]));
    }
    fault = .{ .kind = .unknown_method, .message = .of(print("unknown method `{s}`", .{name[0..name_len]})) };
    return finish(error.Refused);
}

export fn @"granary:grain/handler@0.1.0#save"() *Result {
    return finish(Bytes.of(write(state)));
}

export fn @"granary:grain/handler@0.1.0#load"(
    key_ptr: [*]u8,
    key_len: usize,
    id_ptr: [*]u8,
    id_len: usize,
    version: u32,
    json: [*]u8,
    json_len: usize,
) *Result {
    key = key_ptr[0..key_len];
    request_id = id_ptr[0..id_len];
    return finish(if (load(version, json[0..json_len])) Bytes{} else |failure| failure);
}

/// `load` has looked at the state.
export fn @"granary:grain/handler@0.1.0#check"(_: [*]u8, _: usize, _: [*]u8, _: usize) *Result {
    return finish(Bytes{});
}

comptime {
    for (.{ "describe", "call", "save", "load", "check" }) |name| {
        @export(&end, .{ .name = "cabi_post_granary:grain/handler@0.1.0#" ++ name });
    }
}

/// The host has read the result: a turn's end.
fn end(_: *anyopaque) callconv(.c) void {
    key = "";
    request_id = "";
    fault = .{};
    cause = null;
    _ = arena.reset(.free_all);
    buffer_first.fixed_buffer_allocator.reset();
}
