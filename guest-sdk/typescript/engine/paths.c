// Finds an instance in a state, and lists the steps to a value for src/runtime/paths.ts.

#include <stdlib.h>

#include "state.h"

// The steps that a path shows at each end. A linked list has one for each of its nodes.
enum { SHOWN_STEPS = 32 };

typedef struct {
    void *object;
    uint32_t parent;
} Visit;

bool granary_shows_step(uint32_t index, uint32_t count) { return index < SHOWN_STEPS || count - index <= SHOWN_STEPS; }

void granary_add_step(JSContext *ctx, JSValueConst steps, uint32_t index, const Cursor *cursor) {
    JSValue step[] = {JS_NewUint32(ctx, index), JS_NewUint32(ctx, cursor->place), granary_cursor_key(ctx, cursor)};
    granary_push(ctx, steps, JS_NewArrayFrom(ctx, 3, step));
}

// The first of an object's enumerable fields that has a value and is a key of `names`.
static JSAtom named_field(JSContext *ctx, JSValueConst object, JSValueConst names) {
    for (Cursor field = {.is_in_properties = true}; granary_next(ctx, object, &field);) {
        bool has_value = !JS_IsUndefined(field.value) && !JS_IsNull(field.value);
        if (has_value && field.is_enumerable && !JS_IsUninitialized(granary_own(names, field.key))) return field.key;
    }
    return JS_ATOM_NULL;
}

static JSValue steps_to(JSContext *ctx, const Visit *visits, uint32_t last) {
    JSValue steps = JS_NewArray(ctx);
    uint32_t count = 0;
    for (uint32_t at = last; at > 0; at = visits[at].parent) count++;
    for (uint32_t at = last, index = count - 1; at > 0; at = visits[at].parent, index--) {
        if (!granary_shows_step(index, count)) continue;
        JSValueConst parent = granary_object(visits[visits[at].parent].object);
        Cursor cursor = {0};
        while (granary_next(ctx, parent, &cursor) && cursor.value != granary_object(visits[at].object)) continue;
        granary_add_step(ctx, steps, index, &cursor);
        granary_close(ctx, &cursor);
    }
    return steps;
}

// Breadth first, for the shortest path. No script runs meanwhile, so the queue needs no references.
JSValue granary_find_instance(JSContext *ctx, JSValueConst root, JSValueConst prototype, JSValueConst names) {
    Vector queue = {0};
    Table seen = {0};
    JSValue found = JS_UNDEFINED;
    VECTOR_PUSH(queue, Visit, (Visit){JS_VALUE_GET_PTR(root)});
    granary_insert(ctx, &seen, root, 0)->state = true;
    for (uint32_t at = 0; at < VECTOR_COUNT(queue, Visit); at++) {
        JSValueConst object = granary_object(VECTOR_AT(queue, Visit, at).object);
        bool is_instance = granary_prototype(object) == prototype;
        JSAtom field = is_instance && JS_IsObject(names) ? named_field(ctx, object, names) : JS_ATOM_NULL;
        if (is_instance && (field || !JS_IsObject(names))) {
            JSValue name = field ? JS_AtomToString(ctx, field) : JS_UNDEFINED;
            JSValue parts[] = {steps_to(ctx, (Visit *)queue.at, at), JS_DupValue(ctx, object), name};
            found = JS_NewArrayFrom(ctx, 3, parts);
            break;
        }
        for (Cursor member = {0}; granary_next(ctx, object, &member);) {
            if (member.place >= AT_ACCESSOR || !JS_IsObject(member.value)) continue;
            if (granary_kind(ctx, member.value) == KIND_FUNCTION) continue;
            Entry *entry = granary_is_shared(member.value) ? granary_insert(ctx, &seen, member.value, 0) : NULL;
            if (entry && entry->state) continue;
            if (entry) entry->state = true;
            VECTOR_PUSH(queue, Visit, (Visit){JS_VALUE_GET_PTR(member.value), at});
        }
    }
    granary_free_table(ctx, &seen);
    free(queue.at);
    return found;
}
