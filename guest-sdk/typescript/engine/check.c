// Checks a loaded state against its declared types, and converts the values that are in their JSON form.
//
// The traversal is depth first, with a stack of its own, so the stack is also the path of a mismatch. A union whose
// alternatives cannot be told apart by class, tag or keys is decided by trials, which change nothing: first each
// alternative as the value is, then each with conversions. The verdict on an object is kept if it may be met again and
// checking it again would take more than a few steps, which keeps the time linear.

#include <math.h>
#include <stdlib.h>

#include "dates.h"
#include "state.h"
#include "types.h"

// The most steps that are repeated for an object with one reference. Fewer would need a larger table.
enum { FORGOTTEN_STEPS = 64 };

// Only `FINAL` changes the state and reports mismatches, after which it goes on.
typedef enum { EXACT_TRIAL, LENIENT_TRIAL, FINAL } Mode;

// An entry's state. An open object that is met again is assumed to fit, and if it then fails, what has fitted so far
// may have relied on that. So from `FITS` on, the state is that plus the epoch in which the verdict holds.
enum { UNKNOWN, OPEN, ASSUMED, FAILS, FITS };

typedef struct {
    Cursor cursor;
    // The object, and its conversion if that is being checked instead.
    void *original, *converted;
    const Type *type;
    // The alternative, the part of it whose members are being checked, and the object's own class if that comes next.
    const Shape *chosen, *shape, *own;
    uint32_t next_key, next_attempt, first_step;
    // The mode that the parent asked for, and that of the current attempt.
    uint8_t mode, attempt_mode;
    bool is_shared;
} Frame;

typedef struct {
    JSContext *ctx;
    JSValueConst hooks;
    JSValue uncarried, mismatch;
    bool may_share, has_thrown;
    Vector frames;
    Table verdicts;
    uint32_t steps, epoch;
} Checker;

static uint32_t depth(Checker *c) { return VECTOR_COUNT(c->frames, Frame); }
static Frame *frame_at(Checker *c, uint32_t index) { return &VECTOR_AT(c->frames, Frame, index); }
static JSValueConst object_of(const Frame *frame) { return granary_object(frame->converted ?: frame->original); }
static uint32_t variant(const Type *type, Mode mode) { return type->index << 2 | mode; }

// Handles a value that does not fit, `count` steps below the grain. Returns whether to go on as if it did.
static bool reject(Checker *c, uint32_t count, JSValueConst value, const Type *type, Mode mode) {
    if (mode != FINAL) return false;
    if (!JS_IsUndefined(c->mismatch)) return true;
    JSValue held = JS_DupValue(c->ctx, value), steps = JS_NewArray(c->ctx);
    for (uint32_t i = 0; i < count; i++) {
        if (granary_shows_step(i, count)) granary_add_step(c->ctx, steps, i, &frame_at(c, i)->cursor);
    }
    c->mismatch = JS_NewArrayFrom(c->ctx, 3, (JSValue[]){steps, held, JS_NewUint32(c->ctx, type->index)});
    return true;
}

// Replaces the value that is `count` steps below the grain, and consumes the new one.
static bool replace(Checker *c, uint32_t count, JSValue value) {
    if (count == 0) return JS_FreeValue(c->ctx, value), false;
    Frame *parent = frame_at(c, count - 1);
    return granary_replace(c->ctx, object_of(parent), &parent->cursor, value);
}

// Returns `JS_UNINITIALIZED` if the hook has no result.
static JSValue ask(Checker *c, const char *hook, JSValueConst value, uint32_t index) {
    JSValue held = JS_DupValue(c->ctx, value);
    JSValue found = c->has_thrown ? JS_UNDEFINED : HOOK(c->ctx, c->hooks, hook, held, JS_NewUint32(c->ctx, index));
    JSValue result = JS_IsObject(found) ? JS_GetPropertyUint32(c->ctx, found, 0) : JS_UNINITIALIZED;
    c->has_thrown |= JS_IsException(found);
    JS_FreeValue(c->ctx, found);
    JS_FreeValue(c->ctx, held);
    return result;
}

static JSValue convert_primitive(Checker *c, JSValueConst value, const Type *type) {
    for (uint32_t i = 0; i < type->shape_count && JS_VALUE_GET_TAG(value) == JS_TAG_STRING; i++) {
        double time = type->shapes[i]->form == FORM_DATE ? granary_parse_date(granary_units(value)) : NAN;
        if (!isnan(time)) return JS_NewDate(c->ctx, time);
    }
    JSValue converted = ask(c, "convertPrimitive", value, type->index);
    if (JS_IsUninitialized(converted) || JS_IsObject(converted)) return converted;
    return granary_accepts(c->ctx, type, converted) ? converted : (JS_FreeValue(c->ctx, converted), JS_UNINITIALIZED);
}

static bool visit_primitive(Checker *c, JSValueConst value, const Type *type, Mode mode) {
    if (granary_accepts(c->ctx, type, value)) return true;
    JSValue held = JS_DupValue(c->ctx, value);
    JSValue converted = mode != EXACT_TRIAL ? convert_primitive(c, held, type) : JS_UNINITIALIZED;
    bool fits = !JS_IsUninitialized(converted);
    if (fits && mode == FINAL) fits = replace(c, depth(c), converted);
    else JS_FreeValue(c->ctx, converted);
    fits = fits || reject(c, depth(c), held, type, mode);
    return JS_FreeValue(c->ctx, held), fits;
}

// Never a mismatch: src/runtime/load.ts refuses those that remain, with a better message.
static bool visit_uncarried(Checker *c, JSValueConst value, const Type *type, Mode mode) {
    JSValue restored = mode == FINAL ? ask(c, "restore", value, type->index) : JS_UNINITIALIZED;
    if (!JS_IsUninitialized(restored)) replace(c, depth(c), restored);
    return mode != EXACT_TRIAL;
}

// Returns false if the top frame needs another attempt: either it has failed, or it is the value's new frame.
static bool visit(Checker *c, JSValueConst value, const Type *type, Mode mode) {
    c->steps++;
    Kind kind = JS_IsObject(value) ? granary_kind(c->ctx, value) : KIND_FUNCTION;
    if (kind == KIND_FUNCTION) return visit_primitive(c, value, type, mode);
    if (kind == KIND_PROXY) return true;
    if (granary_prototype(value) == c->uncarried) return visit_uncarried(c, value, type, mode);
    Entry *known = granary_find(&c->verdicts, value, variant(type, mode));
    if (known && known->state == FAILS) return false;
    if (known && (known->state < FITS || mode == FINAL || known->state == FITS + c->epoch)) {
        if (known->state == OPEN) known->state = ASSUMED;
        if (known->result) replace(c, depth(c), JS_DupValue(c->ctx, granary_object(known->result)));
        return true;
    }
    bool is_shared = granary_is_shared(value);
    if (is_shared) granary_insert(c->ctx, &c->verdicts, value, variant(type, mode))->state = OPEN;
    void *original = JS_VALUE_GET_PTR(JS_DupValue(c->ctx, value));
    VECTOR_PUSH(c->frames, Frame,
        (Frame){.original = original, .type = type, .first_step = c->steps, .mode = mode, .is_shared = is_shared});
    return false;
}

static void start_shape(Checker *c, Frame *frame, const Shape *shape) {
    granary_close(c->ctx, &frame->cursor);
    frame->cursor = (Cursor){0};
    frame->next_key = 0;
    frame->shape = shape;
}

static void discard_conversion(Checker *c, Frame *frame) {
    granary_close(c->ctx, &frame->cursor);
    if (frame->converted) JS_FreeValue(c->ctx, granary_object(frame->converted));
    frame->converted = NULL;
}

// Converts the top frame's object if the hook can. Every reference to a shared object gets the same conversion.
static void convert_object(Checker *c, Frame *frame, const Shape *shape, Mode mode) {
    JSValueConst original = granary_object(frame->original);
    bool is_kept = mode == FINAL && frame->is_shared;
    // No type has this variant, so `Set<T>` and `Set<T> | null` agree too.
    uint32_t by_shape = shape->index << 2 | 3;
    Entry *earlier = is_kept ? granary_find(&c->verdicts, original, by_shape) : NULL;
    JSValue converted = earlier ? JS_DupValue(c->ctx, granary_object(earlier->result))
                                : ask(c, "convertObject", original, shape->index);
    if (!JS_IsObject(converted)) return;
    frame->converted = JS_VALUE_GET_PTR(converted);
    if (mode == FINAL) replace(c, depth(c) - 1, JS_DupValue(c->ctx, converted));
    // Frees what was replaced, so that its members do not look shared.
    if (mode == FINAL && !is_kept) {
        frame->original = JS_VALUE_GET_PTR(JS_DupValue(c->ctx, converted));
        JS_FreeValue(c->ctx, original);
    }
    for (uint32_t i = earlier != NULL; is_kept && i < 2; i++) {
        Entry *entry = granary_insert(c->ctx, &c->verdicts, original, i ? variant(frame->type, FINAL) : by_shape);
        entry->result = JS_VALUE_GET_PTR(JS_DupValue(c->ctx, converted));
    }
}

static bool attempt(Checker *c, Frame *frame, const Shape *shape, Mode mode) {
    discard_conversion(c, frame);
    frame->chosen = shape;
    frame->attempt_mode = mode;
    if (granary_is_json_form(c->ctx, shape, object_of(frame))) {
        if (mode == EXACT_TRIAL) return false;
        // A plain object can fit a class that has only public fields. Replacing it would separate it from its other
        // references, which may have other types.
        bool is_aliased = mode == FINAL && c->may_share && frame->is_shared;
        if (!is_aliased || !granary_has_form(c->ctx, shape, object_of(frame))) convert_object(c, frame, shape, mode);
    }
    JSValueConst object = object_of(frame);
    if (!granary_has_form(c->ctx, shape, object)) return false;
    // An instance must also fit its own class, whose methods rely on that. A class's fields include those of its bases.
    const Shape *own = granary_own_shape(object);
    if (own && own->prototype == shape->prototype) own = NULL;
    bool is_implied = own && (shape->form == FORM_ANY || (!shape->is_generic && granary_is_instance(shape, object)));
    frame->own = is_implied ? NULL : own;
    start_shape(c, frame, is_implied ? own : shape);
    return true;
}

// Starts the next alternative of the top frame, if there is one.
static bool next_attempt(Checker *c, Frame *frame) {
    const Type *type = frame->type;
    JSValueConst object = granary_object(frame->original);
    if (frame->next_attempt == UINT32_MAX) return false;
    uint32_t count = type->shape_count, best = 0, ties = count == 1, first = 0;
    for (uint32_t i = 0; count > 1 && i < count; i++) {
        uint32_t rank = granary_rank(c->ctx, type->shapes[i], object);
        if (rank > best) best = rank, first = i, ties = 0;
        ties += rank > 0 && rank == best;
    }
    if (ties < 2) {
        frame->next_attempt = UINT32_MAX;
        return ties == 1 && attempt(c, frame, type->shapes[first], frame->mode);
    }
    while (frame->next_attempt < (frame->mode == EXACT_TRIAL ? count : 2 * count)) {
        uint32_t index = frame->next_attempt++;
        const Shape *shape = type->shapes[index % count];
        if (granary_rank(c->ctx, shape, object) != best) continue;
        if (attempt(c, frame, shape, index < count ? EXACT_TRIAL : LENIENT_TRIAL)) return true;
    }
    return false;
}

// Pops the top frame, and returns the verdict for its parent.
static bool leave(Checker *c, Frame *frame, bool fits) {
    JSValue object = granary_object(frame->original);
    fits = fits || reject(c, depth(c) - 1, object, frame->type, frame->mode);
    if (frame->is_shared || c->steps - frame->first_step > FORGOTTEN_STEPS) {
        Entry *entry = granary_insert(c->ctx, &c->verdicts, object, variant(frame->type, frame->mode));
        if (!fits && entry->state == ASSUMED) c->epoch++;
        entry->state = fits ? FITS + c->epoch : FAILS;
        c->steps = frame->first_step;
    }
    discard_conversion(c, frame);
    JS_FreeValue(c->ctx, object);
    c->frames.length -= sizeof(Frame);
    return fits;
}

// Skips getters and inherited properties, which are not data of this object.
static const Type *next_declared(Checker *c, Frame *frame) {
    const Shape *shape = frame->shape;
    JSValueConst object = object_of(frame);
    while (frame->next_key < shape->key_count) {
        uint32_t index = frame->next_key++;
        JSAtom key = shape->keys[index];
        JSValueConst value = granary_own(object, key);
        if (JS_IsUninitialized(value)) {
            JSAtom private = granary_private_key(c->ctx, object, key);
            if (!private && granary_has(object, key)) continue;
            key = private ?: key;
            value = private ? granary_own(object, private) : JS_UNDEFINED;
        }
        frame->cursor = (Cursor){.value = value, .key = key, .place = AT_FIELD};
        return shape->parts[index];
    }
    return NULL;
}

// The type that an index signature gives to a field.
static const Type *entry_type(Checker *c, const Shape *shape, Cursor *cursor) {
    if (cursor->place != AT_FIELD || !cursor->is_enumerable) return NULL;
    for (uint32_t i = 0; i < shape->key_count; i++) {
        if (shape->keys[i] == cursor->key) return NULL;
    }
    char digits[12];
    Units name = granary_key_units(c->ctx, cursor->key, digits);
    bool is_number = !name.is_wide && name.length > 0 && *(char *)name.at >= '-' && *(char *)name.at <= '9';
    cursor->place = AT_ENTRY;
    return is_number || !shape->has_number_keys ? shape->rest : NULL;
}

static const Type *member_type(Checker *c, const Shape *shape, Cursor *cursor) {
    switch (shape->form) {
    case FORM_ANY: return cursor->place < AT_ACCESSOR && JS_IsObject(cursor->value) ? granary_type(ANY_TYPE) : NULL;
    case FORM_OBJECT: return entry_type(c, shape, cursor);
    case FORM_MAP: return cursor->record ? shape->parts[cursor->place == AT_MAP_VALUE] : NULL;
    case FORM_SET: return cursor->record ? shape->parts[0] : NULL;
    default:
        if (cursor->place != AT_ITEM) return NULL;
        // The key of an item is its index with the highest bit set.
        uint32_t index = cursor->key & INT32_MAX;
        return index < shape->part_count ? shape->parts[index] : shape->rest;
    }
}

// Moves the cursor to the next member that has a type, and returns that.
static const Type *next_member(Checker *c, Frame *frame) {
    for (;;) {
        const Shape *shape = frame->shape;
        const Type *type = next_declared(c, frame);
        if (type) return type;
        bool has_members = shape->rest || shape->form == FORM_ANY || (shape->part_count && !shape->key_count);
        while (has_members && granary_next(c->ctx, object_of(frame), &frame->cursor)) {
            if ((type = member_type(c, shape, &frame->cursor))) return type;
        }
        if (!shape->base && !frame->own) return NULL;
        start_shape(c, frame, shape->base ?: frame->own);
        if (!shape->base) frame->own = NULL;
    }
}

// Takes one step in the top frame, whose last step has `succeeded` or not.
static bool step(Checker *c, bool succeeded) {
    Frame *frame = frame_at(c, depth(c) - 1);
    if (!succeeded) return next_attempt(c, frame) || leave(c, frame, false);
    const Type *type = next_member(c, frame);
    if (type) return visit(c, frame->cursor.value, type, frame->attempt_mode);
    if (frame->mode != FINAL || frame->attempt_mode != LENIENT_TRIAL) return leave(c, frame, true);
    frame->next_attempt = UINT32_MAX;
    return attempt(c, frame, frame->chosen, FINAL);
}

JSValue granary_check_state(JSContext *ctx, JSValueConst root, JSValueConst hooks) {
    Checker c = {ctx, hooks, JS_GetPropertyStr(ctx, hooks, "uncarried"), JS_UNDEFINED};
    c.may_share = JS_ToBool(ctx, JS_GetPropertyStr(ctx, hooks, "mayShare"));
    for (bool succeeded = visit(&c, root, granary_type(GRAIN_TYPE), FINAL); depth(&c) > 0;) {
        succeeded = step(&c, succeeded);
    }
    granary_free_table(ctx, &c.verdicts);
    free(c.frames.at);
    JS_FreeValue(ctx, c.uncarried);
    return c.has_thrown ? (JS_FreeValue(ctx, c.mismatch), JS_EXCEPTION) : c.mismatch;
}
