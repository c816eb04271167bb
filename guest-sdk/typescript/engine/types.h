// The declared types of a state, and the tests that need no traversal. src/state-types.ts describes the fields.
#pragma once

#include "objects.h"

typedef enum { FORM_ANY, FORM_OBJECT, FORM_OPAQUE, FORM_ARRAY, FORM_MAP, FORM_SET, FORM_DATE, FORM_BUILTIN } Form;

typedef struct Type Type;

typedef struct Shape {
    Form form;
    uint32_t index, key_count, part_count, method_count, minimum, maximum;
    bool is_generic, is_record, has_number_keys;
    JSValue prototype;
    JSAtom *keys, *methods;
    const Type **parts, *rest;
    const struct Shape *base;
} Shape;

struct Type {
    uint32_t index, primitives, literal_count, shape_count;
    JSValue *literals;
    const Shape **shapes;
};

// Runs once, during the build.
void granary_define_types(JSContext *ctx, JSValueConst types, JSValueConst shapes, JSValueConst classes);

// These two are always first.
enum { ANY_TYPE, GRAIN_TYPE };
const Type *granary_type(uint32_t index);

// The shape of an object's own class, if the project declares that.
const Shape *granary_own_shape(JSValueConst object);

// For any value but an object. A function counts as a primitive.
bool granary_accepts(JSContext *ctx, const Type *type, JSValueConst value);

bool granary_is_instance(const Shape *shape, JSValueConst object);

// Whether an object is of the shape's kind and has its methods. Its members may still be wrong.
bool granary_has_form(JSContext *ctx, const Shape *shape, JSValueConst object);

// Whether the object is what JSON has in place of the shape, such as an array for a set.
bool granary_is_json_form(JSContext *ctx, const Shape *shape, JSValueConst object);

// How well an alternative of a union suits an object. Only those with the highest rank can fit, and none with zero.
uint32_t granary_rank(JSContext *ctx, const Shape *shape, JSValueConst object);
