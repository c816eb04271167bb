// Reads and changes objects without running a script's code, for the passes over a whole state. No function here adds
// a reference to what it returns as `JSValueConst` or `JSAtom`.
#pragma once

#include "internals.h"

// An object's built-in class, whatever its prototype. A view is a typed array or a `DataView`.
typedef enum {
    KIND_OBJECT, KIND_ARRAY, KIND_MAP, KIND_SET, KIND_DATE, KIND_BUFFER, KIND_VIEW, KIND_ERROR, KIND_REGEXP,
    KIND_FUNCTION, KIND_PROXY, KIND_OTHER,
} Kind;

Kind granary_kind(JSContext *ctx, JSValueConst object);

// `null` if there is none.
JSValueConst granary_prototype(JSValueConst object);

// Whether the prototype is that of the object's built-in class.
bool granary_has_builtin_prototype(JSContext *ctx, JSValueConst object);

// Whether there is more than one reference. A traversal needs to remember only such objects.
bool granary_is_shared(JSValueConst object);

// Whether the object or a prototype has the property.
bool granary_has(JSValueConst object, JSAtom key);

// Whether an own property is enumerable.
bool granary_is_enumerable(JSValueConst object, JSAtom key);

// The key of the private field with a name such as `#id`, or `JS_ATOM_NULL`. Each `~` after the name skips one field
// of that name.
JSAtom granary_private_key(JSContext *ctx, JSValueConst object, JSAtom name);

// The text of a key, or a symbol's description. `digits` is room for that of an index.
Units granary_key_units(JSContext *ctx, JSAtom key, char digits[static 12]);

// src/runtime/paths.ts knows the values up to `AT_SET_MEMBER`. `AT_ENTRY` is a field of a dictionary.
typedef enum {
    AT_FIELD, AT_PRIVATE_FIELD, AT_ITEM, AT_ENTRY, AT_MAP_KEY, AT_MAP_VALUE, AT_SET_MEMBER, AT_ACCESSOR, AT_SYMBOL,
} Place;

// A position among an object's members: first the items or entries, then the properties. It starts as all zeros, and
// stays valid if the object changes.
typedef struct {
    JSValueConst value;
    JSAtom key;
    uint32_t index;
    void *record;
    uint8_t place, repeats;
    bool is_enumerable, is_in_properties;
} Cursor;

// Omits the `length` of an array and the items of a view. `repeats` counts earlier private fields of the same name.
bool granary_next(JSContext *ctx, JSValueConst object, Cursor *cursor);

// For a cursor that stops before the end.
void granary_close(JSContext *ctx, Cursor *cursor);

// The name or index of a member, or the key of a map's value.
JSValue granary_cursor_key(JSContext *ctx, const Cursor *cursor);

// Consumes `value`. Fails if it would be a duplicate key or member. A missing field is added.
bool granary_replace(JSContext *ctx, JSValueConst object, Cursor *cursor, JSValue value);

// Consumes `value`. Fails unless the property exists and is private, or is plain: writable, enumerable and configurable.
bool granary_overwrite(JSContext *ctx, JSValueConst object, JSAtom key, JSValue value);

uint32_t granary_array_length(JSValueConst array);

// Whether an array has neither holes nor named properties, as far as its representation shows.
bool granary_is_packed(JSValueConst array);

// Appends to a new array, and consumes `item`.
void granary_push(JSContext *ctx, JSValueConst array, JSValue item);

// Frees an array's spare capacity.
void granary_trim(JSContext *ctx, JSValueConst array);

// An empty `Map` or `Set`.
JSValue granary_new_collection(JSContext *ctx, Kind kind);

// Adds to a `Map` or `Set`, and consumes `key` and `value`. Returns whether the key is new.
bool granary_put(JSContext *ctx, JSValueConst collection, JSValue key, JSValue value);

double granary_time_of(JSValueConst date);

JSValueConst granary_buffer_of(JSValueConst view);
