// The working memory of a pass over a state: a growing array, and a hash table of objects. Both start as all zeros.
#pragma once

#include "quickjs.h"

typedef struct {
    uint8_t *at;
    size_t length, capacity;
} Vector;

void granary_grow(Vector *vector, size_t bytes);

// Returns room for this many bytes after the end, without changing the length. Earlier pointers become invalid.
static inline void *granary_reserve(Vector *vector, size_t bytes) {
    if (bytes > vector->capacity - vector->length) granary_grow(vector, bytes);
    return vector->at + vector->length;
}

#define VECTOR_COUNT(vector, Type) ((vector).length / sizeof(Type))
#define VECTOR_AT(vector, Type, index) (((Type *)(vector).at)[index])
#define VECTOR_PUSH(vector, Type, ...)                                                                                 \
    (*(Type *)granary_reserve(&(vector), sizeof(Type)) = (__VA_ARGS__), (vector).length += sizeof(Type))

// The key is `object` and `variant`. The table holds a reference to `object`, so that its address is not used again,
// and takes over that to `result`, which is another object or null.
typedef struct {
    void *object;
    uint32_t variant, state;
    void *result;
} Entry;

typedef struct {
    Entry *entries;
    uint32_t count, capacity;
} Table;

// Null if there is none.
Entry *granary_find(const Table *table, JSValueConst object, uint32_t variant);

// The existing entry, or a new one whose state is zero. Earlier entries may move.
Entry *granary_insert(JSContext *ctx, Table *table, JSValueConst object, uint32_t variant);

void granary_free_table(JSContext *ctx, Table *table);

static inline JSValueConst granary_object(void *address) { return JS_MKPTR(JS_TAG_OBJECT, address); }
