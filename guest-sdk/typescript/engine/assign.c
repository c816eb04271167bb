// Puts saved fields into an instance that has its initial ones.

#include <math.h>

#include "hooks.h"
#include "state.h"

#define MAX_SAFE_INTEGER 9007199254740991.0

bool granary_restore(JSContext *ctx, JSValueConst object, JSAtom key, JSValue value) {
    Kind kind = granary_kind(ctx, object);
    if (kind == KIND_OBJECT) return granary_define(ctx, object, key, value) >= 0;
    // The `lastIndex` of a regular expression can only be assigned.
    bool is_fixed = kind == KIND_REGEXP && granary_member(object, 0).key == key;
    if (is_fixed) return JS_SetProperty(ctx, object, key, value) >= 0;
    return JS_DefinePropertyValue(ctx, object, key, value, JS_PROP_C_W_E | JS_PROP_THROW) >= 0;
}

bool granary_hide(JSContext *ctx, JSValueConst object, JSValueConst names) {
    bool is_done = true;
    for (uint32_t i = 0; is_done && JS_IsArray(names) && i < granary_array_length(names); i++) {
        JSValue name = JS_GetPropertyUint32(ctx, names, i);
        JSAtom key = JS_IsString(name) ? JS_ValueToAtom(ctx, name) : JS_ATOM_NULL;
        int flags = JS_PROP_HAS_ENUMERABLE | JS_PROP_THROW;
        if (key && granary_is_enumerable(object, key)) {
            is_done = JS_DefineProperty(ctx, object, key, JS_UNDEFINED, JS_UNDEFINED, JS_UNDEFINED, flags) >= 0;
        }
        JS_FreeAtom(ctx, key);
        JS_FreeValue(ctx, name);
    }
    return is_done;
}

static bool has_own(JSValueConst object, JSAtom key) {
    return JS_IsObject(object) && !JS_IsUninitialized(granary_own(object, key));
}

static bool is_private_name(JSContext *ctx, JSAtom name) {
    char digits[12];
    Units units = granary_key_units(ctx, name, digits);
    return units.length > 0 && (units.is_wide ? *(uint16_t *)units.at : *(uint8_t *)units.at) == '#';
}

// `#name` for `name`, and the reverse.
static JSAtom counterpart(JSContext *ctx, JSAtom name) {
    char digits[12];
    Units old = granary_key_units(ctx, name, digits);
    int shift = is_private_name(ctx, name) ? 1 : -1;
    Units units = {.length = old.length - shift, .is_wide = old.is_wide};
    JSValue text = granary_new_string(ctx, &units);
    if (JS_IsException(text)) __builtin_trap();
    for (int i = 0; i < units.length; i++) {
        if (old.is_wide) ((uint16_t *)units.at)[i] = i + shift < 0 ? '#' : ((uint16_t *)old.at)[i + shift];
        else ((uint8_t *)units.at)[i] = i + shift < 0 ? '#' : ((uint8_t *)old.at)[i + shift];
    }
    JSAtom other = JS_ValueToAtom(ctx, text);
    JS_FreeValue(ctx, text);
    return other;
}

// The key under which the instance has or declares a field, or `JS_ATOM_NULL`.
static JSAtom key_of(JSContext *ctx, JSValueConst instance, JSValueConst declared, JSAtom name) {
    JSAtom key = is_private_name(ctx, name) ? granary_private_key(ctx, instance, name) : JS_ATOM_NULL;
    if (key) return key;
    bool is_known = has_own(instance, name) || granary_is_enumerable(instance, name) || has_own(declared, name);
    return is_known ? name : JS_ATOM_NULL;
}

static bool set_field(JSContext *ctx, JSValueConst instance, JSAtom key, JSValueConst saved) {
    // JSON from another language does not tell the two kinds of integer apart.
    double number = NAN;
    if (JS_IsNumber(saved) && JS_IsBigInt(granary_own(instance, key))) JS_ToFloat64(ctx, &number, saved);
    bool is_bigint = number == trunc(number) && fabs(number) <= MAX_SAFE_INTEGER;
    JSValue value = is_bigint ? JS_NewBigInt64(ctx, number) : JS_DupValue(ctx, saved);
    if (!granary_overwrite(ctx, instance, key, JS_DupValue(ctx, value))) {
        return granary_restore(ctx, instance, key, value);
    }
    JS_FreeValue(ctx, value);
    return true;
}

JSValue granary_assign(JSContext *ctx, JSValueConst instance, JSValueConst fields, JSValueConst declared,
    JSValueConst added) {
    JSAtom unknown = JS_ATOM_NULL;
    bool is_done = true;
    for (Cursor field = {0}; is_done && granary_next(ctx, fields, &field);) {
        JSAtom name = JS_DupAtom(ctx, field.key), key = key_of(ctx, instance, declared, name);
        JSAtom other = key ? JS_ATOM_NULL : counterpart(ctx, name);
        if (other && !has_own(fields, other)) key = key_of(ctx, instance, declared, other);
        bool has_value = !JS_IsUndefined(field.value) && !JS_IsNull(field.value);
        if (!key && !JS_IsObject(declared) && !is_private_name(ctx, name)) {
            key = name;
            if (has_value && JS_IsObject(added) && !has_own(added, name)) granary_define(ctx, added, name, JS_TRUE);
        }
        if (key) is_done = set_field(ctx, instance, key, field.value);
        else if (has_value && !unknown) unknown = name;
        JS_FreeAtom(ctx, other);
        JS_FreeAtom(ctx, name);
    }
    return !is_done ? JS_EXCEPTION : unknown ? JS_AtomToString(ctx, unknown) : JS_UNDEFINED;
}
