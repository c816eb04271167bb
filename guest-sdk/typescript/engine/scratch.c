// The functions of scratch.h.

#include <stdlib.h>

#include "hooks.h"
#include "scratch.h"

// A small step, since the largest vector is the text of a state that may fill most of the memory. At the top of the
// heap it grows in place.
void granary_grow(Vector *vector, size_t bytes) {
    uint64_t capacity = (uint64_t)vector->length + bytes + vector->length / 8 + 256;
    if (capacity > SIZE_MAX) __builtin_trap();
    vector->at = GRANARY_COLLECTING(realloc(vector->at, capacity));
    vector->capacity = capacity;
}

// The entry of a key, or the free one where it belongs.
static Entry *probe(const Table *table, void *object, uint32_t variant) {
    uint64_t key = (uint64_t)variant << 32 | (uintptr_t)object;
    key = (key ^ key >> 29) * 0x9E3779B97F4A7C15;
    for (uint32_t i = key >> 32;; i++) {
        Entry *entry = &table->entries[i & (table->capacity - 1)];
        if (!entry->object || (entry->object == object && entry->variant == variant)) return entry;
    }
}

Entry *granary_find(const Table *table, JSValueConst object, uint32_t variant) {
    Entry *entry = table->count ? probe(table, JS_VALUE_GET_PTR(object), variant) : NULL;
    return entry && entry->object ? entry : NULL;
}

static void grow_table(Table *table) {
    Table old = *table;
    table->capacity = old.capacity * 2 ?: 16;
    table->entries = GRANARY_COLLECTING(calloc(table->capacity, sizeof(Entry)));
    for (Entry *entry = old.entries; entry < old.entries + old.capacity; entry++) {
        if (entry->object) *probe(table, entry->object, entry->variant) = *entry;
    }
    free(old.entries);
}

Entry *granary_insert(JSContext *ctx, Table *table, JSValueConst object, uint32_t variant) {
    if (table->count >= table->capacity / 4 * 3) grow_table(table);
    Entry *entry = probe(table, JS_VALUE_GET_PTR(object), variant);
    if (entry->object) return entry;
    *entry = (Entry){JS_VALUE_GET_PTR(JS_DupValue(ctx, object)), variant};
    table->count++;
    return entry;
}

void granary_free_table(JSContext *ctx, Table *table) {
    for (Entry *entry = table->entries; entry < table->entries + table->capacity; entry++) {
        if (entry->object) JS_FreeValue(ctx, granary_object(entry->object));
        if (entry->result) JS_FreeValue(ctx, granary_object(entry->result));
    }
    free(table->entries);
}
