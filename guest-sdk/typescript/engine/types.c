// The functions of types.h. The types are part of the base image, and are never freed.

#include <math.h>
#include <stdlib.h>

#include "scratch.h"
#include "types.h"

#define MAX_SAFE_INTEGER 9007199254740991.0

// The bits of `PRIMITIVES` in src/state-types.ts.
enum {
    UNDEFINED = 1, NULL_VALUE = 2, FALSE_VALUE = 4, TRUE_VALUE = 8, STRING = 16, NUMBER = 32, INT = 64, UINT = 128,
    BIGINT = 256, INT64 = 512, UINT64 = 1024, SYMBOL = 2048, FUNCTION = 4096,
};

enum { UNSUITED, WRONG_TAG, LACKS_FIELD, SUITED, OWN_CLASS = 1 << 30 };

static Type *types;
static Shape *shapes;
// By prototype, the index of a class's shape.
static Table classes;

// What these return lives as long as the definitions do.
static JSValueConst field(JSContext *ctx, JSValueConst object, const char *name) {
    JSValue value = JS_GetPropertyStr(ctx, object, name);
    return JS_FreeValue(ctx, value), value;
}

static JSValueConst item(JSContext *ctx, JSValueConst array, uint32_t index) {
    JSValue value = JS_GetPropertyUint32(ctx, array, index);
    return JS_FreeValue(ctx, value), value;
}

static uint32_t integer(JSValueConst value, uint32_t absent) {
    return JS_VALUE_GET_TAG(value) == JS_TAG_INT ? JS_VALUE_GET_INT(value) : absent;
}

static void *room_for(JSValueConst array, uint32_t *count, size_t size) {
    *count = JS_IsArray(array) ? granary_array_length(array) : 0;
    return *count ? calloc(*count, size) : NULL;
}

static JSAtom *atoms_of(JSContext *ctx, JSValueConst names, uint32_t *count) {
    JSAtom *atoms = room_for(names, count, sizeof *atoms);
    for (uint32_t i = 0; i < *count; i++) atoms[i] = JS_ValueToAtom(ctx, item(ctx, names, i));
    return atoms;
}

static void define_type(JSContext *ctx, Type *type, JSValueConst given) {
    JSValueConst literals = field(ctx, given, "literals"), indexes = field(ctx, given, "shapes");
    type->index = type - types;
    type->primitives = integer(field(ctx, given, "primitives"), 0);
    type->literals = room_for(literals, &type->literal_count, sizeof(JSValue));
    for (uint32_t i = 0; i < type->literal_count; i++) type->literals[i] = JS_GetPropertyUint32(ctx, literals, i);
    type->shapes = room_for(indexes, &type->shape_count, sizeof(Shape *));
    for (uint32_t i = 0; i < type->shape_count; i++) type->shapes[i] = &shapes[integer(item(ctx, indexes, i), 0)];
}

static void define_shape(JSContext *ctx, Shape *shape, JSValueConst given) {
    JSValueConst parts = field(ctx, given, "parts"), rest = field(ctx, given, "rest"), base = field(ctx, given, "base");
    *shape = (Shape){
        .form = integer(field(ctx, given, "form"), FORM_ANY),
        .index = shape - shapes,
        .minimum = integer(field(ctx, given, "minimum"), 0),
        .maximum = integer(field(ctx, given, "maximum"), UINT32_MAX),
        .is_generic = JS_ToBool(ctx, field(ctx, given, "isGeneric")),
        .is_record = JS_ToBool(ctx, field(ctx, given, "isRecord")),
        .has_number_keys = JS_ToBool(ctx, field(ctx, given, "hasNumberKeys")),
        .prototype = JS_GetPropertyStr(ctx, given, "prototype"),
        .rest = JS_IsUndefined(rest) ? NULL : &types[integer(rest, 0)],
        .base = JS_IsUndefined(base) ? NULL : &shapes[integer(base, 0)],
    };
    shape->keys = atoms_of(ctx, field(ctx, given, "keys"), &shape->key_count);
    shape->methods = atoms_of(ctx, field(ctx, given, "methods"), &shape->method_count);
    shape->parts = room_for(parts, &shape->part_count, sizeof(Type *));
    for (uint32_t i = 0; i < shape->part_count; i++) shape->parts[i] = &types[integer(item(ctx, parts, i), 0)];
}

void granary_define_types(JSContext *ctx, JSValueConst all_types, JSValueConst all_shapes, JSValueConst own) {
    uint32_t type_count, shape_count;
    types = room_for(all_types, &type_count, sizeof *types);
    shapes = room_for(all_shapes, &shape_count, sizeof *shapes);
    for (uint32_t i = 0; i < type_count; i++) define_type(ctx, &types[i], item(ctx, all_types, i));
    for (uint32_t i = 0; i < shape_count; i++) define_shape(ctx, &shapes[i], item(ctx, all_shapes, i));
    for (uint32_t i = 0; i < granary_array_length(own); i++) {
        Shape *shape = &shapes[integer(item(ctx, own, i), 0)];
        if (JS_IsObject(shape->prototype)) granary_insert(ctx, &classes, shape->prototype, 0)->state = shape->index;
    }
}

const Type *granary_type(uint32_t index) { return &types[index]; }

const Shape *granary_own_shape(JSValueConst object) {
    JSValueConst prototype = granary_prototype(object);
    Entry *entry = JS_IsObject(prototype) ? granary_find(&classes, prototype, 0) : NULL;
    return entry ? &shapes[entry->state] : NULL;
}

static bool equals(JSContext *ctx, JSValue made, JSValueConst value) {
    bool is_equal = JS_IsStrictEqual(ctx, made, value);
    return JS_FreeValue(ctx, made), is_equal;
}

// The primitive types to which a value belongs.
static uint32_t primitives_of(JSContext *ctx, JSValueConst value, uint32_t wanted) {
    if (JS_IsString(value)) return STRING;
    if (JS_IsNumber(value)) {
        double number = JS_VALUE_GET_TAG(value) == JS_TAG_INT ? JS_VALUE_GET_INT(value) : JS_VALUE_GET_FLOAT64(value);
        if (number != trunc(number) || fabs(number) > MAX_SAFE_INTEGER) return NUMBER;
        return NUMBER | INT | (number >= 0 ? UINT : 0);
    }
    if (JS_IsBool(value)) return JS_VALUE_GET_BOOL(value) ? TRUE_VALUE : FALSE_VALUE;
    if (JS_IsNull(value)) return NULL_VALUE;
    if (!JS_IsBigInt(value)) return JS_IsObject(value) ? FUNCTION : JS_IsSymbol(value) ? SYMBOL : UNDEFINED;
    int64_t low;
    if (wanted & BIGINT || JS_ToBigInt64(ctx, &low, value)) return BIGINT;
    return (equals(ctx, JS_NewBigInt64(ctx, low), value) ? INT64 : 0) |
           (equals(ctx, JS_NewBigUint64(ctx, low), value) ? UINT64 : 0);
}

bool granary_accepts(JSContext *ctx, const Type *type, JSValueConst value) {
    if (type->primitives & primitives_of(ctx, value, type->primitives)) return true;
    // A function can have any properties.
    if (JS_IsObject(value)) return type->shape_count > 0;
    for (uint32_t i = 0; i < type->literal_count; i++) {
        if (JS_IsStrictEqual(ctx, type->literals[i], value)) return true;
    }
    return false;
}

// How many steps up the prototype chain the shape's class is, or zero.
static uint32_t distance(const Shape *shape, JSValueConst object) {
    if (!JS_IsObject(shape->prototype)) return 0;
    for (uint32_t steps = 1; JS_IsObject(object = granary_prototype(object)); steps++) {
        if (object == shape->prototype) return steps;
    }
    return 0;
}

bool granary_is_instance(const Shape *shape, JSValueConst object) { return distance(shape, object) > 0; }

static bool has_methods(const Shape *shape, JSValueConst object, bool needs_all) {
    for (uint32_t i = 0; i < shape->method_count; i++) {
        if (granary_has(object, shape->methods[i]) != needs_all) return !needs_all;
    }
    return needs_all;
}

bool granary_has_form(JSContext *ctx, const Shape *shape, JSValueConst object) {
    Kind kind = granary_kind(ctx, object);
    // TypeScript's types are structural, so a class of the script may stand in for a `ReadonlyMap`.
    bool is_stand_in = kind == KIND_OBJECT && shape->form >= FORM_ARRAY && has_methods(shape, object, false);
    switch (shape->form) {
    case FORM_ANY: return true;
    case FORM_OBJECT:
        if (granary_is_instance(shape, object)) return true;
        if (shape->is_record && kind >= KIND_ARRAY && kind <= KIND_DATE) return false;
        return has_methods(shape, object, true) && (!shape->base || granary_has_form(ctx, shape->base, object));
    // A package's declarations may list methods that only a plugin adds.
    case FORM_OPAQUE: return shape->method_count == 0 || has_methods(shape, object, false);
    case FORM_ARRAY:
        if (kind != KIND_ARRAY) return is_stand_in;
        return granary_array_length(object) >= shape->minimum && granary_array_length(object) <= shape->maximum;
    case FORM_MAP: return kind == KIND_MAP || is_stand_in;
    case FORM_SET: return kind == KIND_SET || is_stand_in;
    case FORM_DATE: return kind == KIND_DATE;
    case FORM_BUILTIN: return granary_is_instance(shape, object);
    }
    return false;
}

bool granary_is_json_form(JSContext *ctx, const Shape *shape, JSValueConst object) {
    if (!granary_has_builtin_prototype(ctx, object)) return false;
    Kind kind = granary_kind(ctx, object);
    if (shape->form == FORM_OBJECT && !JS_IsObject(shape->prototype)) return false;
    if (shape->form == FORM_OBJECT) return shape->base ? granary_is_json_form(ctx, shape->base, object) : !kind;
    if (shape->form == FORM_SET) return kind == KIND_ARRAY;
    return shape->form == FORM_MAP && (kind == KIND_ARRAY || kind == KIND_OBJECT);
}

static bool is_tag(const Type *type) { return type->shape_count == 0 && type->primitives < STRING; }

uint32_t granary_rank(JSContext *ctx, const Shape *shape, JSValueConst object) {
    uint32_t steps = shape->form == FORM_OBJECT ? distance(shape, object) : 0, rank = SUITED;
    if (steps > 0) return OWN_CLASS - steps;
    if (!granary_has_form(ctx, shape, object) && !granary_is_json_form(ctx, shape, object)) return UNSUITED;
    for (uint32_t i = 0; i < shape->key_count; i++) {
        const Type *part = shape->parts[i];
        JSValueConst value = granary_own(object, shape->keys[i]);
        if (JS_IsUninitialized(value)) {
            if (!(part->primitives & (UNDEFINED | NULL_VALUE)) && !granary_has(object, shape->keys[i])) {
                rank = LACKS_FIELD;
            }
        } else if (is_tag(part) && !JS_IsObject(value) && !JS_IsNull(value) && !JS_IsUndefined(value)) {
            if (!granary_accepts(ctx, part, value)) return WRONG_TAG;
        }
    }
    return rank;
}
