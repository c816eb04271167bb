// The Granary SDK for C, release 0.6.0. Include it in the grain's single source file; it implements the ABI of `wit/`.
//
//     GRAIN("counter", "One counter for each key.")   declares the grain type: name, documentation, options
//     STATE((int64_t, value))                         declares `state.value`, which is transferred to new revisions
//     WRITE(int64_t, add, "Adds `n`.", (int64_t, n))  defines a method: result type, name, documentation, parameters
//     READ(int64_t, get, "The value.")                defines a read-only method
//     INTERNAL(int64_t, reset, "Resets it.")          like WRITE, but only grains and schedules may call it
//     NON_ATOMIC(add)                                 marks a method that is defined above as non-atomic
//
// A function body follows WRITE, READ and INTERNAL. Fields, parameters and results have one of the types int32_t,
// uint32_t, int64_t, uint64_t, double, bool, `text` and `json`.
//
// A method and everything that it calls commit together, or not at all. A READ method must not change `state`;
// `granary dev` checks that.
//
// All memory persists between turns, except for the `text` and `json` values that a method receives or creates with
// this header: they are freed when the turn ends. To keep a string in the state, copy it with `strdup`.
//
// Not supported: concurrent calls, optional parameters, error schemas, state that JSON cannot represent, outgoing HTTP,
// configuration, end users, events, and listing schedules.
#pragma once

#include <errno.h>
#include <math.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#pragma clang diagnostic push
#pragma clang diagnostic ignored "-Wunused-function"

typedef const char *text;        // A NUL-terminated UTF-8 string.
typedef const struct json *json; // Points to the start of a value in validated JSON text. A null pointer is `null`.

// ---- Public API ----

// Each of these defines a method and is followed by its body. A parameter is a pair: (type, name).
#define WRITE(type, name, doc, ...) GRANARY_METHOD("write", false, type, name, doc, __VA_ARGS__)
#define READ(type, name, doc, ...) GRANARY_METHOD("read", false, type, name, doc, __VA_ARGS__)
#define INTERNAL(type, name, doc, ...) GRANARY_METHOD("write", true, type, name, doc, __VA_ARGS__)

// Makes a method that is defined above non-atomic: each of its calls commits alone, and an error keeps its changes. But
// a message or schedule that fails after a failed call or effect is undone. An atomic method cannot call it.
#define NON_ATOMIC(name)                                                                                               \
    __attribute__((constructor)) static void granary_mark_##name(void) { granary_method_##name.is_non_atomic = true; }

// Declares the variable `state` from (type, name) pairs. For a state with arrays or structs, omit this macro and define
// `state`, `granary_save` and `granary_load` yourself:
//
//     static json granary_save(void);                          returns the state as JSON
//     static text granary_load(uint32_t version, json saved);  returns 0, or an error message to reject the state
#define STATE(...)                                                                                                     \
    GRANARY_RECORD(granary_state, __VA_ARGS__)                                                                         \
    static struct granary_state state;                                                                                 \
    static json granary_save(void) { return granary_save_fields(granary_state_fields, &state); }                       \
    static text granary_load(uint32_t version, json saved) {                                                           \
        return (void)version, granary_load_fields(granary_state_fields, &state, saved);                                \
    }

// Declares the grain type. Options follow as designated initializers, as in GRAIN("counter", "...", .version = 2):
//
//     .durability  "committed" (default), "relaxed" or "volatile"
//     .placement   "primary" (default), "prefer-local", "random" or "balanced"
//     .version     the state version; 1 by default
//     .stateless   true to run each call in a fresh instance
#define GRAIN(grain_name, grain_doc, ...)                                                                              \
    static const struct granary_grain granary_grain = {.name = grain_name, .doc = grain_doc, __VA_ARGS__};

// Returns an application error from a method, as in FAIL(409, "Sold out.", "SoldOut"). The arguments are an HTTP status
// from 400 to 599, a human-readable message and a machine-readable value. The error undoes the method and its
// calls, unless the method is NON_ATOMIC.
#define FAIL(...)                                                                                                      \
    do {                                                                                                               \
        GRANARY_FAIL(__VA_ARGS__);                                                                                     \
        return 0;                                                                                                      \
    } while (0)

// Calls another grain and waits for its reply, as in CALL(int64_t, "counter", "alice", "add", 5). If the call fails,
// the result is 0 and execution continues. The calling method then fails with the same error when it returns, unless it
// calls `granary_forgive`.
#define CALL(type, grain, key, method, ...)                                                                            \
    ({                                                                                                                 \
        type granary_value = 0;                                                                                        \
        granary_call(grain, key, method, ARRAY(__VA_ARGS__), GRANARY_TYPE(granary_value), &granary_value);             \
        granary_value;                                                                                                 \
    })

// Sends a one-way message when the turn commits, as in SEND("counter", "alice", "add", 5). It takes effect exactly
// once. Returns false if the host refuses; the method then fails with that code, unless it calls `granary_forgive`.
#define SEND(grain, key, method, ...) granary_send(0, grain, key, method, ARRAY(__VA_ARGS__))
#define SEND_AFTER(delay_ms, grain, key, method, ...) granary_send(delay_ms, grain, key, method, ARRAY(__VA_ARGS__))

// Schedules a method of this grain, replacing any schedule of that name:
// SCHEDULE("tick", granary_every(1000), "add", 1). Returns false as SEND does.
#define SCHEDULE(name, timing, method, ...) granary_schedule(name, timing, method, ARRAY(__VA_ARGS__))

// When a schedule runs: once after a delay, once at a Unix time, at an interval, or whenever a cron expression matches
// the local time in an IANA time zone.
typedef struct {
    int kind;
    uint64_t ms;
    text cron, zone;
} granary_timing;
static granary_timing granary_after(uint64_t delay_ms) { return (granary_timing){0, delay_ms, "", ""}; }
static granary_timing granary_at(uint64_t unix_ms) { return (granary_timing){1, unix_ms, "", ""}; }
static granary_timing granary_every(uint64_t interval_ms) { return (granary_timing){2, interval_ms, "", ""}; }
static granary_timing granary_cron(text expression, text zone) { return (granary_timing){3, 0, expression, zone}; }

static bool granary_cancel(text name); // Cancels a schedule and returns whether it existed.
static bool granary_delete_self(void); // Deletes the grain when the turn commits. Returns false as SEND does.

// Writes a log record: LOG(info, "%d left", n). The levels are trace, debug, info, warn and error.
#define LOG(level, ...) granary_log(GRANARY_LOG_##level, granary_format(__VA_ARGS__))

// Builds JSON: JSON(5), ARRAY(1, "two"), OBJECT("name", name, "parts", ARRAY()). Before C23, `true` is an int, so write
// (bool)true for a JSON boolean.
#define JSON(value) granary_json(GRANARY_TYPE(value), &(__typeof__((void)0, (value))){value})
#define ARRAY(...) granary_join('[', (json[]){GRANARY_EACH(GRANARY_ITEM, , __VA_ARGS__) 0})
#define OBJECT(...) granary_join('{', (json[]){GRANARY_EACH(GRANARY_ITEM, , __VA_ARGS__) 0})

// Decodes a JSON value into `*to`. Returns false if the value does not have the type of `*to`.
#define GET(value, to) granary_read(value, GRANARY_TYPE(*(to)), to)

static text granary_key;        // The grain's key.
static text granary_request_id; // The request ID, which is the same in the logs of every grain the request reaches.

static text granary_failed(void);   // Returns the code of the pending error that the method will fail with, or 0.
static bool granary_in_doubt(void); // Returns whether the failed call may have taken effect anyway.
static void granary_forgive(void);  // Clears the pending error.

// After a failed call, returns whether the callee's turn was committed. Only a non-atomic callee commits an error.
enum granary_committed { GRANARY_COMMITTED_NO, GRANARY_COMMITTED_YES, GRANARY_COMMITTED_UNKNOWN };
static enum granary_committed granary_committed(void);

// Formats a string like printf. The result is freed when the turn ends.
static text granary_format(text format, ...) __attribute__((format(printf, 1, 2)));
// Returns the first element of an array or the first key of an object, or 0 if it is empty.
static json granary_first(json list);
// Returns the next element, or 0 at the end. In an object, keys and values alternate.
static json granary_next(json item);
// Returns the value of an object's member, or 0 if there is none.
static json granary_member(json object, text name);
// Builds an array ('[') from items that end with a 0, or an object ('{') from alternating keys and values.
static json granary_join(char open, const json *items);

// The rest of this file is the implementation.

// ---- Types of values ----

enum granary_type {
    GRANARY_I32,
    GRANARY_U32,
    GRANARY_I64,
    GRANARY_U64,
    GRANARY_F64,
    GRANARY_BOOL,
    GRANARY_TEXT,
    GRANARY_JSON,
};
enum { GRANARY_LOG_trace, GRANARY_LOG_debug, GRANARY_LOG_info, GRANARY_LOG_warn, GRANARY_LOG_error };

#define GRANARY_TYPE(value)                                                                                            \
    _Generic((value), int: GRANARY_I32, long: GRANARY_I32, unsigned: GRANARY_U32, unsigned long: GRANARY_U32,          \
        long long: GRANARY_I64, unsigned long long: GRANARY_U64, double: GRANARY_F64, bool: GRANARY_BOOL,              \
        char *: GRANARY_TEXT, text: GRANARY_TEXT, json: GRANARY_JSON)

static const struct {
    text name, schema;
} granary_types[] = {
    {"an int32", "{\"type\":\"integer\",\"format\":\"int32\"}"},
    {"a uint32", "{\"type\":\"integer\",\"format\":\"uint32\",\"minimum\":0}"},
    {"an int64", "{\"type\":\"integer\",\"format\":\"int64\"}"},
    {"a uint64", "{\"type\":\"integer\",\"format\":\"uint64\",\"minimum\":0}"},
    {"a number", "{\"type\":\"number\",\"format\":\"double\"}"},
    {"a boolean", "{\"type\":\"boolean\"}"},
    {"a string", "{\"type\":\"string\"}"},
    {"a value", "true"},
};

struct granary_field {
    text name;
    enum granary_type type;
    size_t offset;
};

struct granary_method {
    text name, doc, kind;
    bool is_internal, is_non_atomic;
    const struct granary_field *params;
    enum granary_type result;
    json (*run)(json args);
    struct granary_method *next;
};

struct granary_grain {
    text name, doc, durability, placement;
    uint32_t version;
    bool stateless;
};

// ---- Macros behind the ones above ----

#define GRANARY_FAIL(status, message, error) granary_fail(status, message, JSON(error))

// Repeats `what(context, x)` for each further argument, up to 80. No macro expands within itself, so each pass over the
// text takes one argument.
#define GRANARY_EACH(what, context, ...) __VA_OPT__(GRANARY_81(GRANARY_ONE(what, context, __VA_ARGS__)))
#define GRANARY_ONE(what, context, x, ...)                                                                             \
    what(context, x) __VA_OPT__(GRANARY_AGAIN GRANARY_NOTHING(what, context, __VA_ARGS__))
#define GRANARY_AGAIN() GRANARY_ONE
#define GRANARY_NOTHING ()
#define GRANARY_81(...) GRANARY_27(GRANARY_27(GRANARY_27(__VA_ARGS__)))
#define GRANARY_27(...) GRANARY_9(GRANARY_9(GRANARY_9(__VA_ARGS__)))
#define GRANARY_9(...) GRANARY_3(GRANARY_3(GRANARY_3(__VA_ARGS__)))
#define GRANARY_3(...) GRANARY_1(GRANARY_1(GRANARY_1(__VA_ARGS__)))
#define GRANARY_1(...) __VA_ARGS__

#define GRANARY_FIRST(type, name) type
#define GRANARY_SECOND(type, name) name
#define GRANARY_ITEM(context, value) JSON(value),
#define GRANARY_MEMBER(context, pair) GRANARY_FIRST pair GRANARY_SECOND pair;
#define GRANARY_FIELD(tag, pair) GRANARY_FIELD_(tag, GRANARY_FIRST pair, GRANARY_SECOND pair)
#define GRANARY_FIELD_(tag, type, name) GRANARY_FIELD__(tag, type, name)
#define GRANARY_FIELD__(tag, type, name) {#name, GRANARY_TYPE((type){0}), offsetof(struct tag, name)},
#define GRANARY_PARAM(context, pair) , GRANARY_FIRST pair GRANARY_SECOND pair
#define GRANARY_ARGUMENT(context, pair) , granary_args.GRANARY_SECOND pair
#define GRANARY_REST(first, ...) __VA_ARGS__
#define GRANARY_BEHIND_FIRST(...) GRANARY_REST(__VA_ARGS__)

// A struct of (type, name) pairs, and a table of its fields.
#define GRANARY_RECORD(tag, ...)                                                                                       \
    struct tag {                                                                                                       \
        GRANARY_EACH(GRANARY_MEMBER, , __VA_ARGS__)                                                                    \
    };                                                                                                                 \
    static const struct granary_field tag##_fields[] = {GRANARY_EACH(GRANARY_FIELD, tag, __VA_ARGS__){0}};

#define GRANARY_METHOD(method_kind, internal, type, method, method_doc, ...)                                           \
    static type method(GRANARY_BEHIND_FIRST(0 GRANARY_EACH(GRANARY_PARAM, , __VA_ARGS__)));                            \
    GRANARY_RECORD(granary_##method, __VA_ARGS__)                                                                      \
    static json granary_run_##method(json args) {                                                                      \
        struct granary_##method granary_args;                                                                          \
        if (!granary_read_args(#method, granary_##method##_fields, &granary_args, args)) return 0;                     \
        return JSON(method(GRANARY_BEHIND_FIRST(0 GRANARY_EACH(GRANARY_ARGUMENT, , __VA_ARGS__))));                    \
    }                                                                                                                  \
    static struct granary_method granary_method_##method = {.name = #method, .doc = method_doc, .kind = method_kind,   \
        .is_internal = internal, .params = granary_##method##_fields, .result = GRANARY_TYPE((type){0}),               \
        .run = granary_run_##method};                                                                                  \
    __attribute__((constructor)) static void granary_add_##method(void) {                                              \
        *granary_methods_end = &granary_method_##method;                                                               \
        granary_methods_end = &granary_method_##method.next;                                                           \
    }                                                                                                                  \
    static type method(GRANARY_BEHIND_FIRST(0 GRANARY_EACH(GRANARY_PARAM, , __VA_ARGS__)))

// All methods in the order of the source: each adds itself before the grain's first turn.
static struct granary_method *granary_methods, **granary_methods_end = &granary_methods;

static const struct granary_grain granary_grain;
static json granary_save(void);
static text granary_load(uint32_t version, json saved);

// ---- Memory that a turn's end frees ----

struct granary_block {
    struct granary_block *next;
    char bytes[];
};
static struct granary_block *granary_blocks;

// `size` bytes and a 0 behind them.
static char *granary_alloc(size_t size) {
    struct granary_block *block = size < SIZE_MAX / 2 ? malloc(sizeof *block + size + 1) : 0;
    if (!block) {
        fputs("fatal error: out of memory\n", stderr);
        abort();
    }
    block->next = granary_blocks;
    granary_blocks = block;
    block->bytes[size] = 0;
    return block->bytes;
}

static text granary_format(text format, ...) {
    va_list list, again;
    va_start(list, format);
    va_copy(again, list);
    int length = vsnprintf(0, 0, format, list);
    char *made = granary_alloc(length);
    vsnprintf(made, length + 1, format, again);
    va_end(list);
    va_end(again);
    return made;
}

// ---- JSON ----

#define GRANARY_LEVELS 128

static text granary_behind_space(text at) { return at + strspn(at, " \t\r\n"); }

static text granary_behind_digits(text at) {
    size_t digits = strspn(at, "0123456789");
    return digits ? at + digits : 0;
}

// The place behind the value at `at`; 0 when there is no JSON, or arrays and objects within one another to more than
// `levels` levels.
static text granary_behind(text at, int levels) {
    if (*at == '"') {
        while (*++at != '"') {
            if ((unsigned char)*at < ' ') return 0;
            if (*at != '\\') continue;
            at++;
            if (*at == 'u' && strspn(at + 1, "0123456789abcdefABCDEF") >= 4) at += 4;
            else if (!*at || !strchr("\"\\/bfnrt", *at)) return 0;
        }
        return at + 1;
    }
    if (*at == '[' || *at == '{') {
        char end = *at + 2; // In ASCII, for both.
        at = granary_behind_space(at + 1);
        if (*at == end) return at + 1;
        while (levels) {
            if (end == '}') {
                if (*at != '"' || !(at = granary_behind(at, 0))) return 0;
                at = granary_behind_space(at);
                if (*at != ':') return 0;
                at = granary_behind_space(at + 1);
            }
            if (!(at = granary_behind(at, levels - 1))) return 0;
            at = granary_behind_space(at);
            if (*at == end) return at + 1;
            if (*at != ',') return 0;
            at = granary_behind_space(at + 1);
        }
        return 0;
    }
    for (const text *word = (text[]){"null", "true", "false", 0}; *word; word++) {
        if (!strncmp(at, *word, strlen(*word))) return at + strlen(*word);
    }
    if (*at == '-') at++;
    if (!(at = *at == '0' ? at + 1 : granary_behind_digits(at))) return 0;
    if (*at == '.' && !(at = granary_behind_digits(at + 1))) return 0;
    if (*at != 'e' && *at != 'E') return at;
    at++;
    return granary_behind_digits(*at == '-' || *at == '+' ? at + 1 : at);
}

static size_t granary_length(json value) { return granary_behind((text)value, GRANARY_LEVELS) - (text)value; }

// The value that is the whole of a text, if it's JSON.
static json granary_parse(text from) {
    from = granary_behind_space(from);
    text end = granary_behind(from, GRANARY_LEVELS);
    return end && !*granary_behind_space(end) ? (json)from : 0;
}

static json granary_first(json list) {
    text at = (text)list;
    if (!at || (*at != '[' && *at != '{')) return 0;
    at = granary_behind_space(at + 1);
    return *at == ']' || *at == '}' ? 0 : (json)at;
}

static json granary_next(json item) {
    text at = granary_behind_space(granary_behind((text)item, GRANARY_LEVELS));
    return *at == ',' || *at == ':' ? (json)granary_behind_space(at + 1) : 0;
}

// A character's code, and `*at` behind it, which may be an escape. A half of a surrogate pair alone is 0.
static uint32_t granary_character(text *at) {
    static const char escapes[] = "\"\"\\\\//b\bf\fn\nr\rt\t";
    uint32_t code = (unsigned char)*(*at)++;
    if (code != '\\') return code;
    char escape = *(*at)++;
    if (escape != 'u') return strchr(escapes, escape)[1];
    char digits[5] = {0};
    code = strtoul(memcpy(digits, *at, 4), 0, 16);
    *at += 4;
    if (code < 0xD800 || code > 0xDFFF) return code;
    if (code > 0xDBFF || (*at)[0] != '\\' || (*at)[1] != 'u') return 0;
    uint32_t low = strtoul(memcpy(digits, *at + 2, 4), 0, 16);
    *at += 6;
    return low >= 0xDC00 && low <= 0xDFFF ? 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00) : 0;
}

static text granary_read_text(text at) {
    // No escape is shorter than what it stands for.
    char *made = granary_alloc(granary_behind(at, 0) - at), *end = made;
    for (at++; *at != '"';) {
        bool is_escape = *at == '\\';
        uint32_t code = granary_character(&at);
        if (!code) return 0;
        if (!is_escape || code < 0x80) {
            *end++ = code;
            continue;
        }
        int more = code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
        *end++ = 0xF00 >> (more + 1) | code >> 6 * more;
        while (more--) *end++ = 0x80 | (code >> 6 * more & 0x3F);
    }
    *end = 0;
    return made;
}

static bool granary_read(json from, enum granary_type type, void *to) {
    text at = from ? (text)from : "null", end = granary_behind(at, GRANARY_LEVELS);
    bool is_number = *at == '-' || (*at >= '0' && *at <= '9');
    bool is_whole = is_number && !memchr(at, '.', end - at) && !memchr(at, 'e', end - at) && !memchr(at, 'E', end - at);
    errno = 0;
    switch (type) {
    case GRANARY_I32:
    case GRANARY_I64: {
        int64_t number = strtoll(at, 0, 10);
        if (!is_whole || errno || (type == GRANARY_I32 && number != (int32_t)number)) return false;
        memcpy(to, &number, type == GRANARY_I32 ? 4 : 8);
        return true;
    }
    case GRANARY_U32:
    case GRANARY_U64: {
        uint64_t number = strtoull(at, 0, 10);
        if (!is_whole || errno || *at == '-' || (type == GRANARY_U32 && number > UINT32_MAX)) return false;
        memcpy(to, &number, type == GRANARY_U32 ? 4 : 8);
        return true;
    }
    case GRANARY_F64: return is_number && isfinite(*(double *)to = strtod(at, 0));
    case GRANARY_BOOL: *(bool *)to = *at == 't'; return *at == 't' || *at == 'f';
    case GRANARY_TEXT: return *at == '"' && (*(text *)to = granary_read_text(at));
    case GRANARY_JSON: *(json *)to = from; return true;
    }
}

static json granary_write_text(text from) {
    if (!from) return (json) "null";
    char *made = granary_alloc(6 * strlen(from) + 2), *end = made;
    *end++ = '"';
    for (; *from; from++) {
        if ((unsigned char)*from < ' ') {
            end += sprintf(end, "\\u%04x", *from);
            continue;
        }
        if (*from == '"' || *from == '\\') *end++ = '\\';
        *end++ = *from;
    }
    memcpy(end, "\"", 2);
    return (json)made;
}

static json granary_write_double(double number) {
    if (!isfinite(number)) {
        fputs("fatal error: cannot encode infinity or NaN as JSON\n", stderr);
        abort();
    }
    text made = 0;
    for (int digits = 15; digits <= 17; digits++) {
        made = granary_format("%.*g", digits, number);
        if (strtod(made, 0) == number) break;
    }
    return (json)made;
}

static json granary_json(enum granary_type type, const void *value) {
    switch (type) {
    case GRANARY_I32: return (json)granary_format("%d", *(int *)value);
    case GRANARY_U32: return (json)granary_format("%u", *(unsigned *)value);
    case GRANARY_I64: return (json)granary_format("%lld", *(long long *)value);
    case GRANARY_U64: return (json)granary_format("%llu", *(unsigned long long *)value);
    case GRANARY_F64: return granary_write_double(*(double *)value);
    case GRANARY_BOOL: return (json)(*(bool *)value ? "true" : "false");
    case GRANARY_TEXT: return granary_write_text(*(text *)value);
    case GRANARY_JSON: return *(json *)value ? *(json *)value : (json) "null";
    }
}

static json granary_join(char open, const json *items) {
    size_t length = 2;
    for (const json *item = items; *item; item++) length += granary_length(*item) + 1;
    char *made = granary_alloc(length), *end = made;
    *end++ = open;
    for (const json *item = items; *item; item++) {
        if (item > items) *end++ = open == '{' && (item - items) % 2 ? ':' : ',';
        size_t bytes = granary_length(*item);
        end = (char *)memcpy(end, *item, bytes) + bytes;
    }
    *end++ = open + 2;
    *end = 0;
    return (json)made;
}

static json granary_member(json object, text name) {
    for (json at = object && *(text)object == '{' ? granary_first(object) : 0; at;) {
        json value = granary_next(at);
        text found = granary_read_text((text)at);
        if (found && !strcmp(found, name)) return value;
        at = granary_next(value);
    }
    return 0;
}

// ---- The ABI of `wit/` ----

struct granary_bytes {
    const void *at;
    size_t length;
};

// `result<list<u8>, fault>`
static struct granary_result {
    bool is_fault;
    union {
        struct granary_bytes value;
        struct {
            enum __attribute__((packed)) { GRANARY_ARGUMENTS, GRANARY_UNKNOWN, GRANARY_GUEST, GRANARY_CALL } kind;
            struct granary_bytes message;
            bool has_error;
            struct granary_bytes error;
            bool has_status;
            uint16_t status;
            bool has_code;
            struct granary_bytes code;
        };
    };
} granary_result;

// `result<list<u8>, call-error>`
struct granary_reply {
    bool is_error;
    union {
        struct granary_bytes value;
        bool existed;
        struct {
            struct granary_bytes code, message;
            bool has_error;
            struct granary_bytes error;
        };
    };
};

#define GRANARY_IMPORT(module, name)                                                                                   \
    __attribute__((import_module("granary:grain/" module "@0.1.0"), import_name(name)))

GRANARY_IMPORT("calls", "invoke")
void granary_invoke(text, size_t, text, size_t, text, size_t, json, size_t, struct granary_reply *);
// These return `result<_, refusal>` or `result<bool, refusal>`, which fit into a `granary_reply`.
GRANARY_IMPORT("effects", "send")
void granary_import_send(text, size_t, text, size_t, text, size_t, json, size_t, uint64_t, struct granary_reply *);
GRANARY_IMPORT("effects", "schedule")
void granary_import_schedule(text, size_t, int, uint64_t, text, size_t, text, size_t, text, size_t, json, size_t,
    struct granary_reply *);
GRANARY_IMPORT("effects", "cancel") void granary_import_cancel(text, size_t, struct granary_reply *);
GRANARY_IMPORT("effects", "delete-self") void granary_import_delete_self(struct granary_reply *);
GRANARY_IMPORT("log", "write") void granary_write_log(int level, text, size_t);

static struct granary_bytes granary_bytes(text at) { return (struct granary_bytes){at, strlen(at)}; }

static struct granary_bytes granary_json_bytes(json value) {
    if (!value) value = (json) "null";
    return (struct granary_bytes){value, granary_length(value)};
}

static void granary_log(int level, text message) { granary_write_log(level, message, strlen(message)); }

static void granary_fault(int kind, text message) {
    granary_result = (struct granary_result){.is_fault = true, .kind = kind, .message = granary_bytes(message)};
}

// The code of the turn's last failed call or effect. It tells the host that a later error is not the method's alone.
static struct granary_bytes granary_cause;

static void granary_call_failed(struct granary_bytes code, text message) {
    granary_fault(GRANARY_CALL, message);
    granary_result.has_code = true;
    granary_result.code = granary_cause = code;
}

static void granary_fail(uint16_t status, text message, json error) {
    granary_fault(GRANARY_GUEST, message);
    granary_result.has_code = granary_cause.at;
    granary_result.code = granary_cause;
    granary_result.has_error = granary_result.has_status = true;
    granary_result.error = granary_json_bytes(error);
    granary_result.status = status;
}

static text granary_failed(void) {
    if (!granary_result.is_fault) return 0;
    return granary_result.kind == GRANARY_CALL ? granary_result.code.at : "guest_error";
}

static void granary_forgive(void) { granary_result.is_fault = false; }

static enum granary_committed granary_committed(void) {
    // Starts the message of a failure that the callee propagated.
    static const char propagated[] = "a call made by the method failed: ";
    // Codes of calls whose turn didn't run, or left no trace.
    static const text without_effect =
        " bad_arguments chain_too_deep deadlock disk_reserve forbidden idempotency_full"
        " idempotency_mismatch mailbox_full memory_limit no_quorum not_implemented overloaded quota read_only_verb"
        " trap turn_timeout unauthenticated unknown_method unknown_type"
        " bad_cursor bad_row duplicate incomplete unknown_index ";
    // Starts the message of an application error whose turn was rolled back.
    static const char rolled_back[] = "the callee was rolled back: ";
    text code = granary_failed();
    if (code && !strncmp(granary_result.message.at, rolled_back, sizeof rolled_back - 1)) return GRANARY_COMMITTED_NO;
    if (!code || !strcmp(code, "guest_error") || !strcmp(code, "reply_not_kept")) return GRANARY_COMMITTED_YES;
    if (!strncmp(granary_result.message.at, propagated, sizeof propagated - 1)) return GRANARY_COMMITTED_YES;
    return strstr(without_effect, granary_format(" %s ", code)) ? GRANARY_COMMITTED_NO : GRANARY_COMMITTED_UNKNOWN;
}

static bool granary_in_doubt(void) {
    text code = granary_failed();
    return code && strcmp(code, "guest_error") && granary_committed() != GRANARY_COMMITTED_NO;
}

static void granary_call(text grain, text key, text method, json args, enum granary_type type, void *to) {
    struct granary_reply reply;
    granary_invoke(grain, strlen(grain), key, strlen(key), method, strlen(method), args, strlen((text)args), &reply);
    if (reply.is_error) {
        granary_call_failed(reply.code, reply.message.at);
        granary_result.has_error = reply.has_error;
        granary_result.error = reply.error;
        return;
    }
    json value = granary_parse(reply.value.at);
    if (value && granary_read(value, type, to)) return;
    text message = granary_format("the reply from `%s` is not %s", method, granary_types[type].name);
    granary_call_failed(granary_bytes("bad_reply"), message);
}

// Makes a refusal the method's failure.
static bool granary_is_accepted(const struct granary_reply *reply) {
    if (!reply->is_error) return true;
    granary_call_failed(reply->code, reply->message.at);
    return false;
}

static bool granary_send(uint64_t delay_ms, text grain, text key, text method, json args) {
    struct granary_reply reply;
    granary_import_send(grain, strlen(grain), key, strlen(key), method, strlen(method), args, strlen((text)args),
        delay_ms, &reply);
    return granary_is_accepted(&reply);
}

static bool granary_schedule(text name, granary_timing timing, text method, json args) {
    struct granary_reply reply;
    granary_import_schedule(name, strlen(name), timing.kind, timing.ms, timing.cron, strlen(timing.cron), timing.zone,
        strlen(timing.zone), method, strlen(method), args, strlen((text)args), &reply);
    return granary_is_accepted(&reply);
}

static bool granary_cancel(text name) {
    struct granary_reply reply;
    granary_import_cancel(name, strlen(name), &reply);
    return granary_is_accepted(&reply) && reply.existed;
}

static bool granary_delete_self(void) {
    struct granary_reply reply;
    granary_import_delete_self(&reply);
    return granary_is_accepted(&reply);
}

static bool granary_read_args(text method, const struct granary_field *params, void *to, json args) {
    json value = granary_first(args);
    for (; params->name; params++) {
        if (!granary_read(value, params->type, (char *)to + params->offset)) {
            text type = granary_types[params->type].name;
            text message = granary_format("argument `%s` of `%s` must be %s", params->name, method, type);
            return granary_fault(GRANARY_ARGUMENTS, message), false;
        }
        value = value ? granary_next(value) : 0;
    }
    return true;
}

static json granary_save_fields(const struct granary_field *fields, const void *from) {
    size_t count = 0;
    while (fields[count].name) count++;
    json items[2 * count + 1];
    for (size_t i = 0; i < count; i++) {
        items[2 * i] = JSON(fields[i].name);
        items[2 * i + 1] = granary_json(fields[i].type, (char *)from + fields[i].offset);
    }
    items[2 * count] = 0;
    return granary_join('{', items);
}

// Why a saved state isn't taken, or 0. Fields may have come or have gone. Both at once is most likely a new name: the
// grain stays on its revision, as its value would be lost.
static text granary_load_fields(const struct granary_field *fields, void *to, json saved) {
    if (*(text)saved != '{') return "the saved state is not an object";
    size_t found = 0, names = 0;
    text missing = 0;
    for (json name = granary_first(saved); name; name = granary_next(granary_next(name))) names++;
    for (; fields->name; fields++) {
        json value = granary_member(saved, fields->name);
        void *field = (char *)to + fields->offset;
        if (!value) {
            missing = fields->name;
            continue;
        }
        found++;
        if (*(text)value == 'n') continue; // `null` is a text that there is not.
        if (!granary_read(value, fields->type, field)) {
            return granary_format("field `%s` is not %s", fields->name, granary_types[fields->type].name);
        }
        // The state keeps its texts, and JSON is one.
        if (fields->type == GRANARY_TEXT) *(text *)field = strdup(*(text *)field);
        if (fields->type == GRANARY_JSON) *(text *)field = strndup((text)value, granary_length(value));
    }
    return missing && found < names ? granary_format("saved state lacks `%s` and has unknown fields", missing) : 0;
}

#define GRANARY_HANDLER "granary:grain/handler@0.1.0#"

// Exports a function of the world, with the one that frees its result: that is when a turn ends.
#define GRANARY_EXPORT(name, ...)                                                                                      \
    __attribute__((export_name("cabi_post_" GRANARY_HANDLER #name))) void granary_end_##name(void *result) {          \
        (void)result, granary_end();                                                                                   \
    }                                                                                                                  \
    __attribute__((export_name(GRANARY_HANDLER #name))) void *granary_export_##name(__VA_ARGS__)

__attribute__((export_name("cabi_realloc"))) void *granary_realloc(void *old, size_t from, size_t align, size_t to) {
    return (void)old, (void)from, (void)align, granary_alloc(to); // The host asks for new buffers only.
}

static void granary_begin(text key, text request_id) {
    granary_key = key;
    granary_request_id = request_id;
    granary_result = (struct granary_result){0};
    granary_cause = (struct granary_bytes){0};
}

static void granary_end(void) {
    granary_begin(0, 0);
    while (granary_blocks) {
        struct granary_block *block = granary_blocks;
        granary_blocks = block->next;
        free(block);
    }
}

GRANARY_EXPORT(describe, void) {
    json methods[1001], *next = methods; // The host takes no more, and no more parameters.
    for (struct granary_method *method = granary_methods; method && next < methods + 1000; method = method->next) {
        json params[65] = {0};
        for (size_t i = 0; i < 64 && method->params[i].name; i++) {
            json schema = (json)granary_types[method->params[i].type].schema;
            params[i] = OBJECT("name", method->params[i].name, "schema", schema, "required", (bool)true);
        }
        json result = (json)granary_types[method->result].schema;
        *next++ = OBJECT("name", method->name, "doc", method->doc, "kind", method->kind,
            "visibility", method->is_internal ? "internal" : "public", "non_atomic", method->is_non_atomic,
            "params", granary_join('[', params), "result", result, "error", (json)0);
    }
    *next = 0;
    const struct granary_grain *grain = &granary_grain;
    json made = OBJECT("edition", 3, "name", grain->name, "doc", grain->doc, "stateless", grain->stateless,
        "durability", grain->durability ? grain->durability : "committed",
        "placement", grain->placement ? grain->placement : "primary",
        "version", grain->version ? grain->version : 1, "methods", granary_join('[', methods));
    granary_result.value = granary_json_bytes(made);
    return &granary_result.value;
}

GRANARY_EXPORT(call, text key, size_t key_length, text id, size_t id_length, text name, size_t name_length, text args,
    size_t args_length) {
    (void)key_length, (void)id_length, (void)name_length, (void)args_length; // All have a 0 behind them.
    granary_begin(key, id);
    struct granary_method *method = granary_methods;
    while (method && strcmp(method->name, name)) method = method->next;
    if (!method) {
        granary_fault(GRANARY_UNKNOWN, granary_format("`%s` has no method `%s`", granary_grain.name, name));
        return &granary_result;
    }
    json parsed = granary_parse(args);
    json value = parsed ? method->run(parsed) : 0;
    if (!parsed) granary_fault(GRANARY_ARGUMENTS, "the arguments are nested too deeply");
    if (!granary_result.is_fault) granary_result.value = granary_json_bytes(value);
    return &granary_result;
}

GRANARY_EXPORT(save, void) {
    granary_result.value = granary_json_bytes(granary_save());
    return &granary_result;
}

GRANARY_EXPORT(load, text key, size_t key_length, text id, size_t id_length, uint32_t version, text saved,
    size_t length) {
    (void)key_length, (void)id_length, (void)length;
    granary_begin(key, id);
    json state = granary_parse(saved);
    text refusal = state ? granary_load(version, state) : "the saved state is not valid JSON";
    if (refusal) granary_fail(422, refusal, 0);
    return &granary_result;
}

// `granary_load` has looked at the state.
GRANARY_EXPORT(check, text key, size_t key_length, text id, size_t id_length) {
    (void)key, (void)key_length, (void)id, (void)id_length;
    return &granary_result;
}

#pragma clang diagnostic pop
