// The values of the numbers and plain strings that QuickJS's JSON parser finds.

#include <stdlib.h>

#include "dtoa.h"
#include "hooks.h"
#include "internals.h"
#include "json.h"
#include "utf8.h"

#define MAX_SAFE_INTEGER ((1ull << 53) - 1)
// With at most this many digits, a number's digits and its power of ten are both exact as doubles.
#define EXACT_DIGITS 15

// No script runs while the parser does, so nothing else sees this.
static bool is_exact;

// Large input repeats its keys and tags. Once a turn has read this many short strings, those that recur are shared.
enum { UNSHARED_STRINGS = 256, SHORT_STRING = 24, RECENT_STRINGS = 128 };
// After this many strings in a row that did not recur, as in a table, only a sample is looked up until one does.
enum { MISSES_BEFORE_SAMPLING = 256, SAMPLE_INTERVAL = 17 };
static struct {
    uint32_t count, misses;
    // By hash. Zero, which is the integer 0, marks a free entry.
    JSValue strings[RECENT_STRINGS];
} recent;

void granary_release_strings(JSContext *ctx) {
    for (int i = 0; i < RECENT_STRINGS && recent.count == UNSHARED_STRINGS; i++) {
        JS_FreeValue(ctx, recent.strings[i]);
        recent.strings[i] = JS_MKVAL(JS_TAG_INT, 0);
    }
    recent.count = recent.misses = 0;
}

static JSValue short_ascii(JSContext *ctx, const uint8_t *start, size_t length) {
    // Any hash is correct, and these bytes tell most keys and tags apart.
    uint32_t hash = length ? ((length * 31 + start[0]) * 31 + start[length / 2]) * 31 + start[length - 1] : 0;
    JSValue *entry = recent.count == UNSHARED_STRINGS ? &recent.strings[hash % RECENT_STRINGS] : NULL;
    if (!entry) recent.count++;
    else if (++recent.misses > MISSES_BEFORE_SAMPLING && recent.misses % SAMPLE_INTERVAL) entry = NULL;
    if (entry && JS_IsString(*entry)) {
        Units known = granary_units(*entry);
        size_t same = 0;
        while (known.length == length && same < length && ((uint8_t *)known.at)[same] == start[same]) same++;
        if (same == length && known.length == length) return recent.misses = 0, JS_DupValue(ctx, *entry);
    }
    Units units = {.length = length};
    JSValue string = granary_new_string(ctx, &units);
    if (JS_IsException(string)) return string;
    // Volatile, or the loop would become `memory.copy`, which calls the host.
    for (size_t i = 0; i < length; i++) ((volatile uint8_t *)units.at)[i] = start[i];
    if (entry) {
        JS_FreeValue(ctx, *entry);
        *entry = JS_DupValue(ctx, string);
    }
    return string;
}

JSValue granary_parse_exactly(JSContext *ctx, JSValueConst text) {
    size_t length;
    const char *json = JS_ToCStringLen(ctx, &length, text);
    if (!json) return JS_EXCEPTION;
    is_exact = true;
    JSValue value = JS_ParseJSON(ctx, json, length, "<input>");
    is_exact = false;
    JS_FreeCString(ctx, json);
    return value;
}

JSValue granary_exact_number(JSContext *ctx, const uint8_t *start, const uint8_t *end) {
    is_exact = true;
    JSValue value = granary_json_number(ctx, start, end);
    is_exact = false;
    return value;
}

void *granary_instance_replacer;

JSValue granary_stringify_instances(JSContext *ctx, JSValueConst value, JSValueConst replacer) {
    void *outer = granary_instance_replacer;
    granary_instance_replacer = JS_IsObject(replacer) ? JS_VALUE_GET_PTR(replacer) : NULL;
    JSValue json = JS_JSONStringify(ctx, value, replacer, JS_UNDEFINED);
    granary_instance_replacer = outer;
    return json;
}

// Replaces libc's `strtod`, which computes with 128-bit floats in software.
JSValue granary_json_number(JSContext *ctx, const uint8_t *start, const uint8_t *end) {
    bool is_negative = *start == '-', has_fraction = false;
    uint64_t digits = 0, divisor = 1;
    size_t count = 0;
    const uint8_t *at = start + is_negative;
    for (; at < end && (*at | 0x20) != 'e'; at++) {
        if (*at == '.') {
            has_fraction = true;
            continue;
        }
        digits = digits * 10 + (*at - '0');
        if (has_fraction) divisor *= 10;
        count++;
    }
    bool has_exponent = at < end;
    if (!has_exponent && count <= EXACT_DIGITS) {
        // One division of exact operands is rounded correctly.
        double value = (double)digits / (double)divisor;
        return JS_NewNumber(ctx, is_negative ? -value : value);
    }
    if (is_exact && !has_exponent && !has_fraction && (count > EXACT_DIGITS + 1 || digits > MAX_SAFE_INTEGER)) {
        return granary_parse_bigint(ctx, (const char *)start);
    }
    JSATODTempMem memory;
    return JS_NewNumber(ctx, js_atod((const char *)start, NULL, 10, 0, &memory));
}

// QuickJS would copy the string into a growing buffer. The text ends with a zero byte.
JSValue granary_json_string(JSContext *ctx, const uint8_t **position) {
    const uint8_t *start = *position, *end = start;
    uint8_t seen = 0;
    for (; *end != '"' && *end != '\\' && *end >= ' '; end++) seen |= *end;
    if (*end != '"') return JS_UNDEFINED;
    // A lone surrogate is invalid here, and so is left to QuickJS.
    size_t length = end - start;
    JSValue string = seen >= 0x80          ? granary_decode_utf8(ctx, start, length, true)
                     : length > SHORT_STRING ? JS_NewStringLen(ctx, (const char *)start, length)
                                             : short_ascii(ctx, start, length);
    if (JS_IsString(string)) *position = end + 1;
    return string;
}
