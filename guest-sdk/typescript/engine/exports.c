// The module's exports: the world `grain`, forwarded to src/runtime/handler.ts, and the functions that the build calls.

#include <stdlib.h>
#include <string.h>

#include "abi.h"
#include "collector.h"
#include "heap.h"
#include "hooks.h"
#include "internals.h"
#include "jobs.h"
#include "json.h"
#include "utf8.h"

#define EXPORT(name) __attribute__((export_name(name)))
#define HANDLER(name, ...)                                                                                             \
    EXPORT("cabi_post_granary:grain/handler@0.1.0#" #name) void granary_end_##name(void *result) { end_turn(); }       \
    EXPORT("granary:grain/handler@0.1.0#" #name) void *granary_##name(__VA_ARGS__)

// Of the stack in linear memory. This much must run out before the host's native stack of 1 MiB does.
#define STACK_BYTES (448 << 10)

struct Buffer {
    struct Buffer *next;
    _Alignas(8) char bytes[];
};

struct Turn granary_turn;

static JSRuntime *rt;
static JSContext *ctx;
// The functions of handler.ts, in the order of its array.
enum { DESCRIBE, CALL, SAVE, LOAD, CHECK, REJECTED, FUNCTIONS };
static JSValue functions[FUNCTIONS];

// `result<list<u8>, fault>`
static struct Result {
    bool is_fault;
    union {
        Bytes value;
        struct {
            uint8_t kind;
            Bytes message;
            bool has_error;
            Bytes error;
            bool has_status;
            uint16_t status;
            bool has_code;
            Bytes code;
        };
    };
} result;

// The extra byte terminates the text, as QuickJS's parsers need.
EXPORT("cabi_realloc") void *granary_buffer(void *old, size_t old_length, size_t align, size_t length) {
    struct Buffer *buffer = GRANARY_COLLECTING(calloc(1, sizeof *buffer + length + 1));
    buffer->next = granary_turn.buffers;
    granary_turn.buffers = buffer;
    return buffer->bytes;
}

void granary_release(struct Buffer *kept) {
    for (struct Buffer *buffer; (buffer = granary_turn.buffers) != kept; free(buffer)) {
        granary_turn.buffers = buffer->next;
    }
}

Bytes granary_text(JSContext *ctx, JSValueConst value) {
    JSValue flat = JS_ToString(ctx, value);
    if (JS_IsException(flat)) return (Bytes){0};
    Units units = granary_units(flat);
    size_t length = granary_utf8_length(units);
    uint8_t *bytes = granary_buffer(NULL, 0, 1, length);
    if (length == units.length && !units.is_wide) memcpy(bytes, units.at, length);
    else granary_encode_utf8(units, bytes, length);
    JS_FreeValue(ctx, flat);
    return (Bytes){(char *)bytes, length};
}

// Consumes `value`.
static Bytes to_bytes(JSValue value) {
    Bytes bytes = JS_IsUndefined(value) ? (Bytes){0} : granary_text(ctx, value);
    JS_FreeValue(ctx, value);
    return bytes;
}

// Consumes `json`, in which lone surrogates are escaped. Unlike `to_bytes` this does not copy ASCII, so a large result
// is in memory only once.
static Bytes to_json(JSValue json) {
    Bytes bytes = {0};
    if (!JS_IsUndefined(json)) bytes.at = JS_ToCStringLen(ctx, &bytes.length, json);
    JS_FreeValue(ctx, json);
    return bytes;
}

static JSValue from_json(const char *json, size_t length) {
    return granary_decode_utf8(ctx, (const uint8_t *)json, length, false);
}

// The handler catches what scripts throw, so an exception here is one of the top-level code or of the SDK.
static JSValue checked(JSValue value) {
    if (!JS_IsException(value)) return value;
    JSValue error = JS_GetException(ctx);
    Bytes message = to_bytes(JS_DupValue(ctx, error));
    Bytes stack = JS_IsObject(error) ? to_bytes(JS_GetPropertyStr(ctx, error, "stack")) : (Bytes){0};
    size_t capacity = message.length + stack.length + 16;
    char *text = malloc(capacity);
    granary_abort(text, snprintf(text, capacity, "Uncaught %s\n%s", message.at ?: "", stack.at ?: ""));
}

// Calls a function of the handler, which returns JSON or the array `[kind, message, error, status, code]`.
static struct Result *run(int function, int count, JSValue *args) {
    JSValue returned = checked(JS_Call(ctx, functions[function], JS_UNDEFINED, count, args));
    for (int i = 0; i < count; i++) JS_FreeValue(ctx, args[i]);
    if (!JS_IsObject(returned)) {
        result.value = to_json(returned);
        return &result;
    }
    uint32_t kind, status;
    JS_ToUint32(ctx, &kind, JS_GetPropertyUint32(ctx, returned, 0));
    JS_ToUint32(ctx, &status, JS_GetPropertyUint32(ctx, returned, 3));
    result.is_fault = true;
    result.kind = kind;
    result.message = to_bytes(JS_GetPropertyUint32(ctx, returned, 1));
    result.error = to_bytes(JS_GetPropertyUint32(ctx, returned, 2));
    result.has_error = result.error.at;
    result.status = status;
    result.has_status = status;
    result.code = to_bytes(JS_GetPropertyUint32(ctx, returned, 4));
    result.has_code = result.code.at;
    JS_FreeValue(ctx, returned);
    return &result;
}

static void end_turn(void) {
    if (!result.is_fault && result.value.at == granary_turn.state.at) free((void *)result.value.at);
    else if (!result.is_fault) JS_FreeCString(ctx, result.value.at);
    result = (struct Result){0};
    granary_release(NULL);
    granary_turn = (struct Turn){0};
    granary_release_strings(ctx);
    granary_release_shapes(JS_GetRuntime(ctx));
    granary_collect_watched(ctx);
    granary_collect_if_due();
}

static void begin_turn(Bytes key, Bytes request_id) {
    granary_turn.key = key;
    granary_turn.request_id = request_id;
}

HANDLER(describe, void) { return &run(DESCRIBE, 0, NULL)->value; }

HANDLER(call, char *key, size_t key_length, char *id, size_t id_length, char *method, size_t method_length, char *args,
    size_t args_length) {
    begin_turn((Bytes){key, key_length}, (Bytes){id, id_length});
    granary_expect_json(args_length);
    JSValue values[] = {JS_NewStringLen(ctx, method, method_length), from_json(args, args_length)};
    return run(CALL, 2, values);
}

HANDLER(save, void) {
    run(SAVE, 0, NULL);
    if (granary_turn.state.at) result.value = granary_turn.state;
    return &result;
}

HANDLER(load, char *key, size_t key_length, char *id, size_t id_length, uint32_t version, char *state, size_t length) {
    begin_turn((Bytes){key, key_length}, (Bytes){id, id_length});
    // The state of a grain that has never run.
    if (length == 4 && !memcmp(state, "null", 4)) return &result;
    granary_turn.state = (Bytes){state, length};
    granary_expect_json(length);
    run(LOAD, 1, (JSValue[]){JS_NewUint32(ctx, version)});
    // Cycles that `migrate` has left out would otherwise stay in a small grain.
    granary_collect();
    return &result;
}

HANDLER(check, char *key, size_t key_length, char *id, size_t id_length) {
    begin_turn((Bytes){key, key_length}, (Bytes){id, id_length});
    return run(CHECK, 0, NULL);
}

static void track_rejection(JSContext *ctx, JSValueConst promise, JSValueConst reason, bool is_handled, void *opaque) {
    if (!JS_IsObject(functions[REJECTED])) return;
    JSValue args[] = {promise, reason, JS_NewBool(ctx, is_handled)};
    JSValue returned = JS_Call(ctx, functions[REJECTED], JS_UNDEFINED, 3, args);
    // With the stack exhausted, the call fails. The rejection still reaches whoever awaits the promise.
    JS_FreeValue(ctx, JS_IsException(returned) ? JS_GetException(ctx) : returned);
}

static void start(void) {
    rt = JS_NewRuntime();
    ctx = JS_NewContext(rt);
    JS_AddIntrinsicDOMException(ctx);
    JS_SetMaxStackSize(rt, STACK_BYTES);
    JS_SetHostPromiseRejectionTracker(rt, track_rejection, NULL);
}

// Compiles a script to bytecode. The build does that in an instance of its own, so that neither the source text nor the
// compiler's garbage is in the base image.
EXPORT("granary:build/compile") Bytes *granary_compile(const char *source, size_t length) {
    start();
    int flags = JS_EVAL_TYPE_GLOBAL | JS_EVAL_FLAG_COMPILE_ONLY;
    JSValue script = checked(JS_Eval(ctx, source, length, "bundle.js", flags));
    flags = JS_WRITE_OBJ_BYTECODE | JS_WRITE_OBJ_STRIP_SOURCE;
    result.value.at = (char *)JS_WriteObject(ctx, &result.value.length, script, flags);
    return &result.value;
}

// Runs the bytecode, which leaves the handler's functions in `__granary.handler`, and prepares the heap for grains.
// `setup` is JSON, and `positions` the table of src/runtime/stack.ts.
EXPORT("granary:build/initialize")
void granary_initialize(const uint8_t *bytecode, size_t bytecode_length, const char *setup, size_t setup_length,
    const uint8_t *positions, size_t positions_length) {
    start();
    JSValue global = JS_GetGlobalObject(ctx), host = granary_host_object(ctx);
    JS_SetPropertyStr(ctx, host, "setup", JS_NewStringLen(ctx, setup, setup_length));
    JS_SetPropertyStr(ctx, host, "positions", JS_NewArrayBufferCopy(ctx, positions, positions_length));
    JS_DefinePropertyValueStr(ctx, global, "__granary", host, 0);
    JSValue script = checked(JS_ReadObject(ctx, bytecode, bytecode_length, JS_READ_OBJ_BYTECODE));
    granary_release(NULL);
    JS_FreeValue(ctx, checked(JS_EvalFunction(ctx, script)));
    JSValue handler = JS_GetPropertyStr(ctx, host, "handler");
    for (int i = 0; i < FUNCTIONS; i++) functions[i] = checked(JS_GetPropertyUint32(ctx, handler, i));
    granary_freeze(ctx);
    granary_start_collector(rt);
    end_turn();
    granary_seal_heap();
}
