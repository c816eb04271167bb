// The functions that src/runtime/host.ts declares: the host's imports, and what JavaScript cannot do by itself.

#include <stdlib.h>
#include <string.h>
#include <wasi/api.h>

#include "abi.h"
#include "decoder.h"
#include "hooks.h"
#include "internals.h"
#include "jobs.h"
#include "json.h"
#include "state.h"
#include "types.h"
#include "utf8.h"

#define IMPORT(module, name) __attribute__((import_module("granary:grain/" module "@0.1.0"), import_name(name)))
#define NATIVE(name) static JSValue name(JSContext *ctx, JSValueConst self, int argc, JSValueConst *argv)
#define TEXT const char *, size_t
#define SPREAD(bytes) (bytes).at, (bytes).length

typedef struct {
    Bytes type, key, method, args;
} Call;

typedef struct {
    bool is_error;
    union {
        Bytes value;
        struct {
            Bytes code, message;
            bool has_error;
            Bytes error;
        };
    };
} Reply;

// `result<_, refusal>` and `result<bool, refusal>`
typedef struct {
    bool is_refused;
    union {
        bool value;
        struct {
            Bytes code, message;
        };
    };
} Outcome;

typedef struct {
    Reply *at;
    size_t length;
} Replies;

typedef struct {
    bool is_some;
    Bytes value;
} Option;

IMPORT("calls", "invoke") void host_invoke(TEXT, TEXT, TEXT, TEXT, Reply *);
IMPORT("calls", "invoke-all") void host_invoke_all(Call *, size_t, Replies *);
IMPORT("ids", "get") void host_id(uint32_t, uint64_t *);
IMPORT("caller", "get") void host_caller(Bytes *);
IMPORT("log", "write") void host_log(int, TEXT);
IMPORT("effects", "send") void host_send(TEXT, TEXT, TEXT, TEXT, uint64_t, Outcome *);
IMPORT("effects", "schedule") void host_schedule(TEXT, int, uint64_t, TEXT, TEXT, TEXT, TEXT, Outcome *);
IMPORT("effects", "cancel") void host_cancel(TEXT, Outcome *);
IMPORT("effects", "schedules") void host_schedules(Bytes *);
IMPORT("effects", "delete-self") void host_delete_self(Outcome *);
IMPORT("http", "cancel") void host_cancel_fetch(uint64_t, Outcome *);
IMPORT("config", "get") void host_config(TEXT, Option *);
IMPORT("events", "publish") void host_publish(TEXT, TEXT, Outcome *);
IMPORT("events", "publish-ephemeral") void host_publish_ephemeral(TEXT, TEXT, Outcome *);
IMPORT("events", "cursor") void host_cursor(TEXT, Bytes *);

// canonical.c: calls a generated import, such as `sockets.send`, with an array of arguments.
JSValue granary_call_import(JSContext *ctx, const char *name, JSValueConst args);

enum { LOG_ERROR = 4 };

void granary_abort(const char *message, size_t length) {
    host_log(LOG_ERROR, message, length);
    __builtin_trap();
}

// The buffer lives until the native function returns.
static Bytes text(JSContext *ctx, JSValueConst value) {
    Bytes encoded = granary_text(ctx, value);
    if (!encoded.at) __builtin_trap();
    return encoded;
}

static Bytes bytes(JSContext *ctx, JSValueConst array) {
    Bytes bytes = {0};
    bytes.at = (char *)JS_GetUint8Array(ctx, &bytes.length, array);
    return bytes;
}

static int64_t integer(JSContext *ctx, JSValueConst value) {
    int64_t number = 0;
    JS_ToInt64Ext(ctx, &number, value);
    return number;
}

static JSValue string(JSContext *ctx, Bytes bytes) {
    return granary_decode_utf8(ctx, (const uint8_t *)bytes.at, bytes.length, false);
}

static JSValue failure(JSContext *ctx, Bytes code, Bytes message, JSValue error) {
    return JS_NewArrayFrom(ctx, 3, (JSValue[]){string(ctx, code), string(ctx, message), error});
}

static JSValue outcome(JSContext *ctx, Outcome *returned) {
    if (returned->is_refused) return failure(ctx, returned->code, returned->message, JS_UNDEFINED);
    return JS_NewBool(ctx, returned->value);
}

NATIVE(invoke) {
    int64_t length = 0;
    JS_GetLength(ctx, argv[0], &length);
    Bytes *parts = granary_buffer(NULL, 0, 4, length * sizeof(Bytes));
    for (uint32_t i = 0; i < length; i++) {
        JSValue part = JS_GetPropertyUint32(ctx, argv[0], i);
        parts[i] = text(ctx, part);
        JS_FreeValue(ctx, part);
    }
    Call *calls = (Call *)parts;
    Reply only;
    Replies replies = {&only, length / 4};
    if (replies.length == 1) {
        host_invoke(SPREAD(calls->type), SPREAD(calls->key), SPREAD(calls->method), SPREAD(calls->args), &only);
    } else {
        host_invoke_all(calls, replies.length, &replies);
    }
    JSValue array = JS_NewArray(ctx);
    for (uint32_t i = 0; i < replies.length; i++) {
        Reply *reply = &replies.at[i];
        JSValue error = reply->is_error && reply->has_error ? string(ctx, reply->error) : JS_UNDEFINED;
        JSValue value = reply->is_error ? failure(ctx, reply->code, reply->message, error) : string(ctx, reply->value);
        JS_DefinePropertyValueUint32(ctx, array, i, value, JS_PROP_C_W_E);
    }
    return array;
}

NATIVE(call_import) { return granary_call_import(ctx, text(ctx, argv[0]).at, argv[1]); }

NATIVE(send) {
    Bytes type = text(ctx, argv[0]), key = text(ctx, argv[1]), method = text(ctx, argv[2]), args = text(ctx, argv[3]);
    Outcome returned;
    host_send(SPREAD(type), SPREAD(key), SPREAD(method), SPREAD(args), integer(ctx, argv[4]), &returned);
    return outcome(ctx, &returned);
}

NATIVE(schedule) {
    Bytes name = text(ctx, argv[0]), cron = text(ctx, argv[3]), zone = text(ctx, argv[4]);
    Bytes method = text(ctx, argv[5]), args = text(ctx, argv[6]);
    Outcome returned;
    host_schedule(SPREAD(name), integer(ctx, argv[1]), integer(ctx, argv[2]), SPREAD(cron), SPREAD(zone),
        SPREAD(method), SPREAD(args), &returned);
    return outcome(ctx, &returned);
}

NATIVE(cancel_schedule) {
    Bytes name = text(ctx, argv[0]);
    Outcome returned;
    host_cancel(SPREAD(name), &returned);
    return outcome(ctx, &returned);
}

NATIVE(schedules) {
    Bytes returned;
    host_schedules(&returned);
    return string(ctx, returned);
}

NATIVE(delete_self) {
    Outcome returned;
    host_delete_self(&returned);
    return outcome(ctx, &returned);
}

NATIVE(cancel_fetch) {
    Outcome returned;
    host_cancel_fetch(integer(ctx, argv[0]), &returned);
    return outcome(ctx, &returned);
}

NATIVE(config) {
    Bytes name = text(ctx, argv[0]);
    Option returned;
    host_config(SPREAD(name), &returned);
    return returned.is_some ? string(ctx, returned.value) : JS_UNDEFINED;
}

NATIVE(publish) {
    Bytes topic = text(ctx, argv[0]), event = text(ctx, argv[1]);
    Outcome returned;
    if (JS_ToBool(ctx, argv[2])) host_publish_ephemeral(SPREAD(topic), SPREAD(event), &returned);
    else host_publish(SPREAD(topic), SPREAD(event), &returned);
    return outcome(ctx, &returned);
}

NATIVE(cursor) {
    Bytes topic = text(ctx, argv[0]), returned;
    host_cursor(SPREAD(topic), &returned);
    return string(ctx, returned);
}

NATIVE(caller) {
    Bytes returned;
    host_caller(&returned);
    return string(ctx, returned);
}

NATIVE(next_id) {
    uint64_t halves[2];
    host_id(granary_turn.ids++, halves);
    char hex[33];
    snprintf(hex, sizeof hex, "%016llx%016llx", halves[0], halves[1]);
    return JS_NewString(ctx, hex);
}

NATIVE(key) { return string(ctx, granary_turn.key); }

NATIVE(request_id) { return string(ctx, granary_turn.request_id); }

NATIVE(write_log) {
    Bytes message = text(ctx, argv[1]);
    host_log(integer(ctx, argv[0]), SPREAD(message));
    return JS_UNDEFINED;
}

NATIVE(abort_turn) {
    Bytes message = text(ctx, argv[0]);
    granary_abort(SPREAD(message));
}

NATIVE(fill_random) {
    Bytes array = bytes(ctx, argv[0]);
    if (array.length && __wasi_random_get((uint8_t *)array.at, array.length)) __builtin_trap();
    return JS_UNDEFINED;
}

// SplitMix64, seeded in each turn that uses it. A state in memory would repeat after a failed turn and in forks.
NATIVE(math_random) {
    uint64_t *state = &granary_turn.random;
    if (!*state && __wasi_random_get((uint8_t *)state, sizeof *state)) __builtin_trap();
    uint64_t bits = *state += 0x9E3779B97F4A7C15;
    bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9;
    bits = (bits ^ bits >> 27) * 0x94D049BB133111EB;
    return JS_NewFloat64(ctx, ((bits ^ bits >> 31) >> 11) * 0x1p-53);
}

static void *reallocate(JSRuntime *rt, void *opaque, void *block, size_t size) {
    return GRANARY_COLLECTING(js_realloc_rt(rt, block, size));
}

NATIVE(encode_utf8) {
    JSValue flat = JS_ToString(ctx, argv[0]);
    if (JS_IsException(flat)) return flat;
    size_t length = granary_utf8_length(granary_units(flat));
    uint8_t *encoded = reallocate(JS_GetRuntime(ctx), NULL, NULL, length + 1);
    granary_encode_utf8(granary_units(flat), encoded, length);
    JS_FreeValue(ctx, flat);
    return JS_NewUint8Array(ctx, encoded, length, reallocate, NULL, false);
}

NATIVE(decode_utf8) {
    Bytes encoded = bytes(ctx, argv[0]);
    return granary_decode_utf8(ctx, (const uint8_t *)encoded.at, encoded.length, JS_ToBool(ctx, argv[1]));
}

NATIVE(parse_exactly) { return granary_parse_exactly(ctx, argv[0]); }

NATIVE(stringify_instances) { return granary_stringify_instances(ctx, argv[0], argv[1]); }

NATIVE(plan) { return JS_NewUint32(ctx, (uintptr_t)granary_plan(ctx, argv[0], argv[1], argv[2], argv[3])); }

NATIVE(decode) { return granary_decode(ctx, (Plan *)(uintptr_t)integer(ctx, argv[0]), argv[1], argv[2]); }

NATIVE(run_jobs) { return granary_run_jobs(ctx, argv[0]) ? JS_UNDEFINED : JS_EXCEPTION; }

NATIVE(owner) { return JS_NewInt64(ctx, granary_owner); }

NATIVE(set_owner) {
    int64_t previous = granary_owner;
    granary_owner = integer(ctx, argv[0]);
    return JS_NewInt64(ctx, previous);
}

NATIVE(mark) { return JS_NewBool(ctx, granary_mark); }

NATIVE(set_mark) { return granary_mark = JS_ToBool(ctx, argv[0]), JS_UNDEFINED; }

NATIVE(is_foreign) { return JS_NewInt32(ctx, granary_in_foreign_code); }

NATIVE(set_foreign) { return granary_in_foreign_code = JS_VALUE_GET_INT(argv[0]), JS_UNDEFINED; }

NATIVE(origin_of) { return JS_NewInt32(ctx, granary_origin(argv[0])); }

NATIVE(set_origins) { return granary_set_origins(ctx, argv[0]), JS_UNDEFINED; }

NATIVE(set_in_method) { return granary_in_method = JS_ToBool(ctx, argv[0]), JS_UNDEFINED; }

NATIVE(watch_garbage) { return granary_watch_garbage(ctx), JS_UNDEFINED; }

NATIVE(job_owners) { return granary_job_owners(ctx); }

NATIVE(dependents) { return granary_dependents(ctx, argv[0], JS_ToBool(ctx, argv[1])); }

NATIVE(is_pending) { return JS_NewBool(ctx, JS_PromiseState(ctx, argv[0]) == JS_PROMISE_PENDING); }

NATIVE(continuations) { return granary_continuations(ctx, argv[0]); }

NATIVE(drop_jobs) {
    return granary_drop_jobs(ctx, integer(ctx, argv[0]), argv[1], JS_ToBool(ctx, argv[2])) ? JS_UNDEFINED : JS_EXCEPTION;
}

NATIVE(kind_of) {
    if (JS_IsProxy(argv[0])) return JS_NewString(ctx, "Proxy");
    JSAtom name = JS_GetClassName(JS_GetRuntime(ctx), JS_GetClassID(argv[0]));
    JSValue kind = JS_AtomToString(ctx, name);
    JS_FreeAtom(ctx, name);
    return kind;
}

NATIVE(field_initializer) { return granary_field_initializer(argv[0]); }

NATIVE(save_state) { return granary_save_state(ctx, argv[0], argv[1]); }

NATIVE(save_value) { return granary_save_value(ctx, argv[0], argv[1]); }

NATIVE(load_state) { return granary_load_state(ctx, argv[0], argv[1], argv[2]); }

NATIVE(assign) { return granary_assign(ctx, argv[0], argv[1], argv[2], JS_UNDEFINED); }

NATIVE(hide) { return granary_hide(ctx, argv[0], argv[1]) ? JS_UNDEFINED : JS_EXCEPTION; }

NATIVE(find_instance) { return granary_find_instance(ctx, argv[0], argv[1], argv[2]); }

NATIVE(define_types) { return granary_define_types(ctx, argv[0], argv[1], argv[2]), JS_UNDEFINED; }

NATIVE(check_state) { return granary_check_state(ctx, argv[0], argv[1]); }

// QuickJS pads the arguments to `length`.
static const struct {
    const char *name;
    int length;
    JSCFunction *function;
} natives[] = {
    {"invoke", 1, invoke},
    {"callImport", 2, call_import},
    {"send", 5, send},
    {"schedule", 7, schedule},
    {"cancelSchedule", 1, cancel_schedule},
    {"schedules", 0, schedules},
    {"deleteSelf", 0, delete_self},
    {"cancelFetch", 1, cancel_fetch},
    {"config", 1, config},
    {"publish", 3, publish},
    {"cursor", 1, cursor},
    {"caller", 0, caller},
    {"nextId", 0, next_id},
    {"key", 0, key},
    {"requestId", 0, request_id},
    {"log", 2, write_log},
    {"abort", 1, abort_turn},
    {"fillRandom", 1, fill_random},
    {"random", 0, math_random},
    {"encodeUtf8", 1, encode_utf8},
    {"decodeUtf8", 2, decode_utf8},
    {"parseExactly", 1, parse_exactly},
    {"stringifyInstances", 2, stringify_instances},
    {"plan", 4, plan},
    {"decode", 3, decode},
    {"runJobs", 1, run_jobs},
    {"owner", 0, owner},
    {"setOwner", 1, set_owner},
    {"mark", 0, mark},
    {"setMark", 1, set_mark},
    {"originOf", 1, origin_of},
    {"setOrigins", 1, set_origins},
    {"setInMethod", 1, set_in_method},
    {"foreign", 0, is_foreign},
    {"setForeign", 1, set_foreign},
    {"watchGarbage", 0, watch_garbage},
    {"jobOwners", 0, job_owners},
    {"dropJobs", 3, drop_jobs},
    {"dependents", 2, dependents},
    {"isPending", 1, is_pending},
    {"continuations", 1, continuations},
    {"kindOf", 1, kind_of},
    {"fieldInitializer", 1, field_initializer},
    {"saveState", 2, save_state},
    {"saveValue", 2, save_value},
    {"loadState", 3, load_state},
    {"assign", 3, assign},
    {"hide", 2, hide},
    {"findInstance", 3, find_instance},
    {"defineTypes", 3, define_types},
    {"checkState", 2, check_state},
};

// Frees the buffers of each call, so that a turn with many calls does not accumulate them.
static JSValue call_native(JSContext *ctx, JSValueConst self, int argc, JSValueConst *argv, int index) {
    struct Buffer *kept = granary_turn.buffers;
    JSValue returned = natives[index].function(ctx, self, argc, argv);
    granary_release(kept);
    return returned;
}

JSValue granary_host_object(JSContext *ctx) {
    JSValue host = JS_NewObject(ctx);
    for (int i = 0; i < sizeof natives / sizeof *natives; i++) {
        JSValue function =
            JS_NewCFunctionMagic(ctx, call_native, natives[i].name, natives[i].length, JS_CFUNC_generic_magic, i);
        JS_SetPropertyStr(ctx, host, natives[i].name, function);
    }
    return host;
}
