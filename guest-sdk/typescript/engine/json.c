// The values of the numbers and plain strings that QuickJS's JSON parser finds.

#include <stdlib.h>

#include "dtoa.h"
#include "hooks.h"
#include "json.h"
#include "utf8.h"

#define MAX_SAFE_INTEGER ((1ull << 53) - 1)
// With at most this many digits, a number's digits and its power of ten are both exact as doubles.
#define EXACT_DIGITS 15

// No script runs while the parser does, so nothing else sees this.
static bool is_exact;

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
    while (*end != '"' && *end != '\\' && *end >= ' ') seen |= *end++;
    if (*end != '"') return JS_UNDEFINED;
    // A lone surrogate is invalid here, and so is left to QuickJS.
    JSValue string = seen < 0x80 ? JS_NewStringLen(ctx, (const char *)start, end - start)
                                 : granary_decode_utf8(ctx, start, end - start, true);
    if (JS_IsString(string)) *position = end + 1;
    return string;
}
