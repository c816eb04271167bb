// Calls the imports whose types are generated from `wit/`, and converts their values by the canonical ABI.
//
// src/wit/generated.ts has the types on the side of JavaScript.

#include <math.h>
#include <string.h>

#include "abi.h"
#include "collector.h"
#include "internals.h"
#include "utf8.h"

// Parameters that flatten to more core values than this are passed in memory.
#define MAX_FLAT_PARAMS 16

typedef struct Type Type;

// A field, a case, or the element of a list. A case may have no type.
typedef struct {
    const char *name;
    const Type *type;
} Part;

struct Type {
    enum { BOOL, UNSIGNED, TEXT, BYTES, LIST, RECORD, TUPLE, OPTION, VARIANT, ENUM } kind;
    // `flat` is how many core values it takes as a parameter.
    uint32_t size, align, flat, count;
    const Part *members;
};

typedef struct {
    const char *name;
    const Type *params, *result;
    void (*call)(const uint64_t *flat);
} Function;

#include "generated.inc"

static uint8_t *aligned(uint8_t *at, const Type *type) {
    return (uint8_t *)(((uintptr_t)at + type->align - 1) & -(uintptr_t)type->align);
}

// A tag is one byte, so the payload behind it is at the alignment of the whole.
static uint8_t *payload(uint8_t *at, const Type *type) { return at + type->align; }

static uint64_t load(const uint8_t *at, size_t size) {
    uint64_t value = 0;
    return memcpy(&value, at, size), value;
}

static bool mismatch(JSContext *ctx, const char *name, const char *expected) {
    JS_ThrowTypeError(ctx, "`%s` must be %s", name, expected);
    return false;
}

// Replacing a lone surrogate would give two users' IDs the same bytes.
static bool is_well_formed(Units units) {
    const uint16_t *wide = (const uint16_t *)units.at;
    for (size_t i = 0; units.is_wide && i < units.length; i++) {
        if ((wide[i] & 0xF800) != 0xD800) continue;
        if (wide[i] >= 0xDC00 || ++i == units.length || (wide[i] & 0xFC00) != 0xDC00) return false;
    }
    return true;
}

// These write `value` at `at`, which is zeroed. They return false once they have thrown an error about `name`.

static bool lower(JSContext *ctx, const Type *type, JSValueConst value, uint8_t *at, const char *name);

// Consumes `value`.
static bool lower_part(JSContext *ctx, const Type *type, JSValue value, uint8_t *at, const char *name) {
    bool is_done = !JS_IsException(value) && lower(ctx, type, value, at, name);
    JS_FreeValue(ctx, value);
    return is_done;
}

static bool lower_integer(JSContext *ctx, const Type *type, JSValueConst value, uint8_t *at, const char *name) {
    double number = -1;
    if (JS_IsNumber(value)) JS_ToFloat64(ctx, &number, value);
    if (!(number >= 0 && number < ldexp(1, 8 * type->size) && number == floor(number))) {
        JS_ThrowTypeError(ctx, "`%s` must be an integer, at least 0 and below 2^%d", name, 8 * type->size);
        return false;
    }
    uint64_t integer = number;
    return memcpy(at, &integer, type->size), true;
}

static bool lower_text(JSContext *ctx, JSValueConst value, Bytes *at, const char *name) {
    if (!JS_IsString(value)) return mismatch(ctx, name, "a string");
    JSValue flat = JS_ToString(ctx, value);
    if (JS_IsException(flat)) return false;
    if (is_well_formed(granary_units(flat))) *at = granary_text(ctx, flat);
    JS_FreeValue(ctx, flat);
    return at->at || mismatch(ctx, name, "a string without lone surrogates");
}

static bool lower_list(JSContext *ctx, const Type *element, JSValueConst value, Bytes *at, const char *name) {
    int64_t length;
    if (!JS_IsArray(value)) return mismatch(ctx, name, "an array");
    if (JS_GetLength(ctx, value, &length)) return false;
    if (length > INT32_MAX / element->size) return mismatch(ctx, name, "shorter");
    uint8_t *elements = granary_buffer(NULL, 0, element->align, length * element->size);
    *at = (Bytes){(char *)elements, length};
    for (uint32_t i = 0; i < length; i++) {
        if (!lower_part(ctx, element, JS_GetPropertyUint32(ctx, value, i), elements + i * element->size, name)) return false;
    }
    return true;
}

static bool lower_fields(JSContext *ctx, const Type *type, JSValueConst value, uint8_t *at, const char *name) {
    if (!JS_IsObject(value)) return mismatch(ctx, name, "an object");
    for (uint32_t i = 0; i < type->count; i++) {
        const Part *field = &type->members[i];
        JSValue part = type->kind == TUPLE ? JS_GetPropertyUint32(ctx, value, i) : JS_GetPropertyStr(ctx, value, field->name);
        at = aligned(at, field->type);
        if (!lower_part(ctx, field->type, part, at, field->name)) return false;
        at += field->type->size;
    }
    return true;
}

static bool lower_case(JSContext *ctx, const Type *type, JSValueConst value, uint8_t *at, const char *name) {
    JSValue kind = type->kind == ENUM ? JS_DupValue(ctx, value) : JS_GetPropertyStr(ctx, value, "kind");
    if (JS_IsException(kind)) return false;
    const char *text = JS_IsString(kind) ? granary_text(ctx, kind).at : NULL;
    JS_FreeValue(ctx, kind);
    for (*at = 0; text && *at < type->count; ++*at) {
        const Part *found = &type->members[*at];
        if (strcmp(found->name, text)) continue;
        return !found->type || lower_part(ctx, found->type, JS_GetPropertyStr(ctx, value, "value"), payload(at, type), found->name);
    }
    char names[256] = "one of";
    for (uint32_t i = 0; i < type->count; i++) {
        size_t used = strlen(names);
        snprintf(names + used, sizeof names - used, "%s %s", i ? "," : "", type->members[i].name);
    }
    return mismatch(ctx, name, names);
}

static bool lower(JSContext *ctx, const Type *type, JSValueConst value, uint8_t *at, const char *name) {
    Bytes *list = (Bytes *)at;
    switch (type->kind) {
    case BOOL:
        return JS_IsBool(value) ? (*at = JS_ToBool(ctx, value), true) : mismatch(ctx, name, "a boolean");
    case UNSIGNED:
        return lower_integer(ctx, type, value, at, name);
    case TEXT:
        return lower_text(ctx, value, list, name);
    case BYTES:
        // Without a copy: the arguments keep the array alive, and no script runs before the host has read it.
        list->at = (char *)JS_GetUint8Array(ctx, &list->length, value);
        return !JS_HasException(ctx);
    case LIST:
        return lower_list(ctx, type->members[0].type, value, list, name);
    case RECORD:
    case TUPLE:
        return lower_fields(ctx, type, value, at, name);
    case OPTION:
        *at = !JS_IsUndefined(value) && !JS_IsNull(value);
        return !*at || lower(ctx, type->members[1].type, value, payload(at, type), name);
    default:
        return lower_case(ctx, type, value, at, name);
    }
}

// Copies a lowered value into core values, which are zeroed.
static void flatten(const Type *type, uint8_t *at, uint64_t *flat) {
    if (type->kind <= UNSIGNED) {
        flat[0] = load(at, type->size);
    } else if (type->kind <= LIST) {
        flat[0] = load(at, 4), flat[1] = load(at + 4, 4);
    } else if (type->kind <= TUPLE) {
        for (const Part *field = type->members; field < type->members + type->count; field++) {
            at = aligned(at, field->type);
            flatten(field->type, at, flat);
            at += field->type->size, flat += field->type->flat;
        }
    } else {
        flat[0] = *at;
        if (type->members[*at].type) flatten(type->members[*at].type, payload(at, type), flat + 1);
    }
}

static JSValue lift(JSContext *ctx, const Type *type, uint8_t *at);

static JSValue lift_list(JSContext *ctx, const Type *element, Bytes list) {
    JSValue array = JS_NewArray(ctx);
    for (uint32_t i = 0; i < list.length; i++) {
        JS_DefinePropertyValueUint32(ctx, array, i, lift(ctx, element, (uint8_t *)list.at + i * element->size), JS_PROP_C_W_E);
    }
    return array;
}

static JSValue lift_object(JSContext *ctx, const Type *type, uint8_t *at) {
    JSValue object = JS_NewObject(ctx);
    if (type->kind == VARIANT) {
        const Part *found = &type->members[*at];
        JS_DefinePropertyValueStr(ctx, object, "kind", JS_NewString(ctx, found->name), JS_PROP_C_W_E);
        JSValue value = found->type ? lift(ctx, found->type, payload(at, type)) : JS_UNDEFINED;
        JS_DefinePropertyValueStr(ctx, object, "value", value, JS_PROP_C_W_E);
        return object;
    }
    for (const Part *field = type->members; field < type->members + type->count; field++) {
        at = aligned(at, field->type);
        JS_DefinePropertyValueStr(ctx, object, field->name, lift(ctx, field->type, at), JS_PROP_C_W_E);
        at += field->type->size;
    }
    return object;
}

static JSValue lift(JSContext *ctx, const Type *type, uint8_t *at) {
    Bytes *list = (Bytes *)at;
    switch (type->kind) {
    case BOOL:
        return JS_NewBool(ctx, *at);
    case UNSIGNED:
        return JS_NewInt64(ctx, load(at, type->size));
    case TEXT:
        // A long text from the host is JSON, which the SDK is about to parse.
        granary_expect_json(list->length);
        return granary_decode_utf8(ctx, (const uint8_t *)list->at, list->length, false);
    case BYTES:
        return JS_NewUint8ArrayCopy(ctx, (const uint8_t *)list->at, list->length);
    case LIST:
        return lift_list(ctx, type->members[0].type, *list);
    case OPTION:
        return *at ? lift(ctx, type->members[1].type, payload(at, type)) : JS_UNDEFINED;
    case ENUM:
        return JS_NewString(ctx, type->members[*at].name);
    default:
        return lift_object(ctx, type, at);
    }
}

JSValue granary_call_import(JSContext *ctx, const char *name, JSValueConst args) {
    const Function *function = functions;
    while (strcmp(function->name, name)) {
        if (++function == functions + sizeof functions / sizeof *functions) __builtin_trap();
    }
    const Type *params = function->params, *result = function->result;
    uint8_t *lowered = granary_buffer(NULL, 0, params->align, params->size);
    if (!lower(ctx, params, args, lowered, name)) return JS_EXCEPTION;
    uint64_t flat[MAX_FLAT_PARAMS + 1] = {0};
    bool is_flat = params->flat <= MAX_FLAT_PARAMS;
    if (is_flat) flatten(params, lowered, flat);
    else flat[0] = (uintptr_t)lowered;
    uint8_t *area = result ? granary_buffer(NULL, 0, result->align, result->size) : NULL;
    flat[is_flat ? params->flat : 1] = (uintptr_t)area;
    function->call(flat);
    return result ? lift(ctx, result, area) : JS_UNDEFINED;
}
