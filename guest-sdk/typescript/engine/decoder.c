// The common cases of src/schema.ts, which would take most of a large call's time in the interpreter.
//
// Nothing is refused here. A value that a plan does not recognize goes, unchanged, to the plan's fallback: the decoder
// of src/schema.ts, which converts it or throws the mismatch.

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "dates.h"
#include "decoder.h"
#include "hooks.h"
#include "internals.h"

// The result of a step that leaves a value to the fallback.
#define UNRECOGNIZED JS_UNINITIALIZED
#define STEP(name) static JSValue name(JSContext *ctx, const Plan *plan, JSValueConst json, JSValueConst within)

// src/runtime/host.ts says what the parts and the values of each kind are.
struct Plan {
    JSValue (*step)(JSContext *ctx, const Plan *plan, JSValueConst json, JSValueConst within);
    JSValue fallback;
    uint32_t part_count, value_count;
    Plan **parts;
    JSValue *values;
    // The values that are property names.
    JSAtom *keys;
};

JSValue granary_decode(JSContext *ctx, const Plan *plan, JSValueConst json, JSValueConst within) {
    JSValue decoded = plan->step(ctx, plan, json, within);
    return JS_IsUninitialized(decoded) ? JS_Call(ctx, plan->fallback, JS_UNDEFINED, 1, &json) : decoded;
}

static JSValue keep_if(JSContext *ctx, JSValueConst json, bool fits) {
    return fits ? JS_DupValue(ctx, json) : UNRECOGNIZED;
}

static bool is_nothing(JSValueConst json) { return JS_IsNull(json) || JS_IsUndefined(json); }
static bool is_record(JSValueConst json) { return JS_IsObject(json) && !JS_IsArray(json); }

// NaN for anything but a number.
static double number_of(JSValueConst json) {
    if (JS_VALUE_GET_TAG(json) == JS_TAG_INT) return JS_VALUE_GET_INT(json);
    return JS_IsNumber(json) ? JS_VALUE_GET_FLOAT64(json) : NAN;
}

static bool is_in_range(const Plan *plan, double number) {
    return number >= number_of(plan->values[0]) && number <= number_of(plan->values[1]);
}

STEP(call) { return UNRECOGNIZED; }
STEP(any) { return JS_DupValue(ctx, json); }
STEP(string) { return keep_if(ctx, json, JS_IsString(json)); }
STEP(boolean) { return keep_if(ctx, json, JS_IsBool(json)); }
STEP(number) { return keep_if(ctx, json, isfinite(number_of(json))); }
STEP(nothing) { return is_nothing(json) ? plan->values[0] : UNRECOGNIZED; }

STEP(integer) {
    double value = number_of(json);
    // Adding zero turns -0 into 0.
    return value == trunc(value) && is_in_range(plan, value) ? JS_NewNumber(ctx, value + 0.0) : UNRECOGNIZED;
}

STEP(bigint) {
    if (JS_IsNumber(json)) {
        double value = number_of(json);
        return value == trunc(value) && is_in_range(plan, value) ? JS_NewBigInt64(ctx, value) : UNRECOGNIZED;
    }
    int64_t low;
    if (!JS_IsBigInt(json) || JS_ToBigInt64(ctx, &low, json)) return UNRECOGNIZED;
    JSValue truncated = number_of(plan->values[0]) < 0 ? JS_NewBigInt64(ctx, low) : JS_NewBigUint64(ctx, low);
    bool fits = JS_IsStrictEqual(ctx, truncated, json);
    JS_FreeValue(ctx, truncated);
    return keep_if(ctx, json, fits);
}

// The index of an equal value, or the count.
static uint32_t find_value(JSContext *ctx, const Plan *plan, uint32_t from, JSValueConst json) {
    while (from < plan->value_count && !JS_IsStrictEqual(ctx, plan->values[from], json)) from++;
    return from;
}

STEP(literal) { return keep_if(ctx, json, find_value(ctx, plan, 0, json) < plan->value_count); }

STEP(date) {
    double time = JS_VALUE_GET_TAG(json) == JS_TAG_STRING ? granary_parse_date(granary_units(json)) : NAN;
    return isnan(time) ? UNRECOGNIZED : JS_NewDate(ctx, time);
}

// Adds a member's place, which it consumes, to the pending exception.
static void locate(JSContext *ctx, JSValueConst within, JSValue key) {
    JSValue args[] = {JS_GetException(ctx), key};
    JSValue returned = JS_Call(ctx, within, JS_UNDEFINED, 2, args);
    if (!JS_IsException(returned)) JS_Throw(ctx, returned);
    JS_FreeValue(ctx, args[0]);
    JS_FreeValue(ctx, key);
}

STEP(array) {
    int64_t length;
    if (!JS_IsArray(json) || JS_GetLength(ctx, json, &length) || !is_in_range(plan, length)) return UNRECOGNIZED;
    for (uint32_t i = 0; i < length; i++) {
        JSValue item = JS_GetPropertyUint32(ctx, json, i);
        const Plan *part = plan->parts[i < plan->part_count ? i : plan->part_count - 1];
        JSValue decoded = granary_decode(ctx, part, item, within);
        JS_FreeValue(ctx, item);
        if (JS_IsException(decoded)) return locate(ctx, within, JS_NewUint32(ctx, i)), JS_EXCEPTION;
        if (decoded == item) JS_FreeValue(ctx, decoded);
        else JS_SetPropertyUint32(ctx, json, i, decoded);
    }
    return JS_DupValue(ctx, json);
}

// Decodes `value` to a property of `target`. With `is_set`, that property already has the value.
static bool decode_member(JSContext *ctx, const Plan *plan, JSValueConst value, JSValueConst within,
    JSValueConst target, JSAtom key, bool is_set, bool omits_undefined) {
    JSValue decoded = granary_decode(ctx, plan, value, within);
    if (JS_IsException(decoded)) return locate(ctx, within, JS_AtomToString(ctx, key)), false;
    if (omits_undefined && JS_IsUndefined(decoded)) JS_DeleteProperty(ctx, target, key, 0);
    else if (is_set && decoded == value) JS_FreeValue(ctx, decoded);
    else if (is_set) JS_DefinePropertyValue(ctx, target, key, decoded, JS_PROP_C_W_E);
    else granary_define(ctx, target, key, decoded);
    return true;
}

static bool is_required(const Plan *plan, uint32_t index) {
    return JS_VALUE_GET_BOOL(plan->values[plan->part_count + index]);
}

// Whether an object has only declared properties, in their order, and all required ones.
static bool is_as_declared(const Plan *plan, JSValueConst json) {
    uint32_t matched = 0;
    for (uint32_t i = 0; i < plan->part_count; i++) {
        if (granary_member(json, matched).key == plan->keys[i]) matched++;
        else if (is_required(plan, i)) return false;
    }
    return matched == granary_key_count(json);
}

STEP(object) {
    if (!is_record(json)) return UNRECOGNIZED;
    bool is_in_place = is_as_declared(plan, json), is_valid = true;
    JSValue target = is_in_place ? JS_DupValue(ctx, json) : JS_NewObject(ctx);
    for (uint32_t i = 0; i < plan->part_count && is_valid; i++) {
        JSValueConst value = granary_own(json, plan->keys[i]);
        if (JS_IsUninitialized(value) && !is_required(plan, i)) continue;
        if (JS_IsUninitialized(value)) value = JS_UNDEFINED;
        is_valid = decode_member(ctx, plan->parts[i], value, within, target, plan->keys[i], is_in_place, true);
    }
    return is_valid ? target : (JS_FreeValue(ctx, target), JS_EXCEPTION);
}

STEP(record) {
    if (!is_record(json)) return UNRECOGNIZED;
    // Indexes are enumerated first, and the mismatch to report is the first in that order.
    JSPropertyEnum *sorted = NULL;
    uint32_t count = granary_key_count(json);
    if (granary_has_index(json) && JS_GetOwnPropertyNames(ctx, &sorted, &count, json, JS_GPN_STRING_MASK)) {
        return JS_EXCEPTION;
    }
    bool is_valid = true;
    for (uint32_t i = 0; i < count && is_valid; i++) {
        Member member = sorted ? (Member){sorted[i].atom, granary_own(json, sorted[i].atom)} : granary_member(json, i);
        if (member.key == JS_ATOM_NULL) continue;
        is_valid = decode_member(ctx, plan->parts[0], member.value, within, json, member.key, true, false);
    }
    if (sorted) JS_FreePropertyEnum(ctx, sorted, count);
    return is_valid ? JS_DupValue(ctx, json) : JS_EXCEPTION;
}

STEP(by_type) {
    int type = is_nothing(json) ? 0 : JS_IsBool(json) ? 1 : JS_IsString(json) ? 2 : 3;
    if (JS_IsObject(json)) type = JS_IsArray(json) ? 4 : 5;
    return granary_decode(ctx, plan->parts[type], json, within);
}

STEP(by_tag) {
    JSValue tag = JS_GetProperty(ctx, json, plan->keys[0]);
    uint32_t found = find_value(ctx, plan, 1, tag);
    JS_FreeValue(ctx, tag);
    return found < plan->value_count ? granary_decode(ctx, plan->parts[found - 1], json, within) : UNRECOGNIZED;
}

static JSValue *items_of(JSContext *ctx, JSValueConst array, uint32_t *count) {
    int64_t length = 0;
    JS_GetLength(ctx, array, &length);
    JSValue *items = length ? calloc(length, sizeof *items) : NULL;
    for (uint32_t i = 0; i < length; i++) items[i] = JS_GetPropertyUint32(ctx, array, i);
    *count = length;
    return items;
}

Plan *granary_plan(JSContext *ctx, JSValueConst kind, JSValueConst fallback, JSValueConst parts, JSValueConst values) {
#define KIND(name) {#name, name}
    static const struct {
        const char *name;
        JSValue (*step)(JSContext *, const Plan *, JSValueConst, JSValueConst);
    } KINDS[] = {KIND(any), KIND(string), KIND(boolean), KIND(number), KIND(nothing), KIND(integer), KIND(bigint),
        KIND(literal), KIND(date), KIND(array), KIND(object), KIND(record), KIND(by_type), KIND(by_tag), KIND(call)};
    Plan *plan = calloc(1, sizeof *plan);
    const char *name = JS_ToCString(ctx, kind);
    for (size_t i = 0; i < sizeof KINDS / sizeof *KINDS; i++) {
        if (!strcmp(KINDS[i].name, name)) plan->step = KINDS[i].step;
    }
    JS_FreeCString(ctx, name);
    plan->fallback = JS_DupValue(ctx, fallback);
    plan->values = items_of(ctx, values, &plan->value_count);
    JSValue *addresses = items_of(ctx, parts, &plan->part_count);
    if (plan->part_count) plan->parts = calloc(plan->part_count, sizeof *plan->parts);
    for (uint32_t i = 0; i < plan->part_count; i++) plan->parts[i] = (Plan *)(uintptr_t)number_of(addresses[i]);
    free(addresses);
    uint32_t key_count = plan->step == object ? plan->part_count : plan->step == by_tag;
    if (key_count) plan->keys = calloc(key_count, sizeof *plan->keys);
    for (uint32_t i = 0; i < key_count; i++) plan->keys[i] = JS_ValueToAtom(ctx, plan->values[i]);
    return plan;
}
