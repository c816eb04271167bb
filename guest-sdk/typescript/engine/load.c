// Builds a state's objects straight from the JSON of docs/reference/states.md.
//
// The keys of a JSON object may come in any order, and its tags decide what to create. So each object's keys are
// scanned before it is read. src/runtime/load.ts creates the rare kinds of value, and decides what is refused.

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "abi.h"
#include "dates.h"
#include "hooks.h"
#include "state.h"
#include "syntax.h"

// Those before `LINK` stand for a whole value, and `LINK` accompanies `SAVED`. Where that is impossible they are
// fields, like all other keys with one `$`, which come from another language.
enum {
    REF, UNDEFINED, NUMBER, BIGINT, STRING, LINK, OBJECTS, HIDDEN, MAP, SET, SAVED, CLASS, UNSUPPORTED, ARRAY, DATE,
    REGEXP, ERROR, BYTES, CAPACITY, VIEW, BUFFER, TAG_COUNT,
};
static const char *const TAG_NAMES[TAG_COUNT] = {"$ref", "$undefined", "$number", "$bigint", "$string", "$link",
    "$objects", "$hidden", "$map", "$set", "$saved", "$class", "$unsupported", "$array", "$date", "$regexp", "$error",
    "$bytes", "$capacity", "$view", "$buffer"};
#define BIT(tag) (1u << (tag))
#define SCALAR_TAGS (BIT(LINK) - 1)

// The positions in a result of the hook `classNamed`.
enum { PROTOTYPE, INITIALIZERS, ADDED };

typedef struct {
    uint8_t *start, *end;
    uint32_t present;
    bool has_fields;
    // Only those that are present are set.
    uint8_t *values[TAG_COUNT];
} Tags;

// An entry of `$objects`. It is created when first referred to, and filled later, since it may be part of a cycle or of
// a long chain.
typedef struct {
    uint8_t *start;
    void *object;
    JSValueConst drops;
} Shared;

// The state, or the value of a codec, which must be complete before the codec can load it.
typedef struct {
    JSValueConst root;
    Vector table, unfilled;
} Document;

typedef struct {
    JSContext *ctx;
    JSValueConst hooks;
    uint8_t *at;
    Document *document;
    uint32_t depth, uncarried_count;
    bool has_bigint_tags;
    JSValue uncarried, classes, dropped;
    JSAtom tags[TAG_COUNT];
} Reader;

static JSValue read_value(Reader *r, JSValueConst drops);
static bool fill(Reader *r, JSValueConst object, Tags *tags, JSValueConst drops);

static JSValue refuse(Reader *r, const char *problem, const uint8_t *at) {
    JSValue text = JS_NewString(r->ctx, problem);
    HOOK(r->ctx, r->hooks, "refuse", text, JS_NewUint32(r->ctx, (const char *)at - granary_turn.state.at));
    JS_FreeValue(r->ctx, text);
    return JS_EXCEPTION;
}

// An item of an array that something else keeps alive.
static JSValueConst item(Reader *r, JSValueConst array, uint32_t index) {
    JSValue value = JS_GetPropertyUint32(r->ctx, array, index);
    JS_FreeValue(r->ctx, value);
    return value;
}

static bool may_be_tag(const uint8_t *key) { return key[1] == '$' || key[1] == '\\'; }

// `TAG_COUNT` for any other key.
static uint32_t tag_of(Reader *r, JSAtom key) {
    uint32_t tag = 0;
    while (tag < TAG_COUNT && r->tags[tag] != key) tag++;
    return tag;
}

static bool scan(Reader *r, uint8_t *at, Tags *tags) {
    tags->start = at;
    tags->present = tags->has_fields = 0;
    for (bool is_first = true; granary_next_item(&at, is_first); is_first = false) {
        uint32_t tag = TAG_COUNT;
        if (may_be_tag(at)) {
            JSAtom key = granary_read_key(r->ctx, &at);
            if (!key) return false;
            tag = tag_of(r, key);
            JS_FreeAtom(r->ctx, key);
        } else at = granary_skip_space(granary_skip_space(granary_skip_value(at)) + 1);
        tags->has_fields |= tag < OBJECTS || tag == TAG_COUNT;
        if (tag < TAG_COUNT) tags->values[tag] = at, tags->present |= BIT(tag);
        if ((tag == UNDEFINED && *at != 't') || ((tag == MAP || tag == SET) && *at == 'n')) tags->present &= ~BIT(tag);
        at = granary_skip_value(at);
    }
    if (!(tags->present & BIT(SAVED))) tags->present &= ~BIT(LINK);
    tags->end = at;
    return true;
}

static JSValue read_tag(Reader *r, const Tags *tags, uint32_t tag) {
    if (!(tags->present & BIT(tag))) return JS_UNDEFINED;
    r->at = tags->values[tag];
    return read_value(r, JS_UNDEFINED);
}

// What is dropped below a member: `undefined`, another node of src/runtime/drops.ts, or a path for the member itself.
static JSValueConst drops_below(Reader *r, JSValueConst drops, JSAtom name) {
    if (JS_IsUndefined(drops)) return drops;
    JSValueConst below = name ? granary_own(item(r, drops, 0), name) : JS_UNINITIALIZED;
    return JS_IsUninitialized(below) ? item(r, drops, 1) : below;
}

// Skips a value, and records the path unless the value is empty.
static bool drop(Reader *r, JSValueConst path) {
    Tags tags = {.present = 0};
    if (*r->at == '{' && !scan(r, r->at, &tags)) return false;
    if (*r->at != 'n' && !(tags.present & BIT(UNDEFINED))) {
        granary_put(r->ctx, r->dropped, JS_DupValue(r->ctx, path), JS_UNDEFINED);
    }
    r->at = granary_skip_value(r->at);
    return true;
}

// Consumes `key`, and removes the first `$` of two.
static JSAtom unescape(Reader *r, JSAtom key) {
    char digits[12];
    Units old = granary_key_units(r->ctx, key, digits);
    if (old.length < 2 || memcmp(old.at, old.is_wide ? "$\0$\0" : "$$", 2 << old.is_wide)) return key;
    Units units = {.length = old.length - 1, .is_wide = old.is_wide};
    JSValue text = granary_new_string(r->ctx, &units);
    memcpy(units.at, (uint8_t *)old.at + (1 << old.is_wide), units.length << old.is_wide);
    JSAtom name = JS_ValueToAtom(r->ctx, text);
    JS_FreeValue(r->ctx, text);
    JS_FreeAtom(r->ctx, key);
    return name;
}

static bool is_uncarried(Reader *r, JSValueConst value) {
    return JS_IsObject(value) && granary_prototype(value) == r->uncarried;
}

static void refuse_duplicate(Reader *r, JSAtom name, const uint8_t *at) {
    JSValue text = JS_AtomToString(r->ctx, name);
    HOOK(r->ctx, r->hooks, "refuseDuplicate", text, JS_NewUint32(r->ctx, (const char *)at - granary_turn.state.at));
    JS_FreeValue(r->ctx, text);
}

// `seen` has the names that were read so far, and may be the target itself. `start` is the position of the key.
static bool read_field(Reader *r, JSValueConst target, JSValueConst seen, JSAtom name, const uint8_t *start,
    JSValueConst drops) {
    JSValueConst below = drops_below(r, drops, name);
    if (JS_IsString(below)) return drop(r, below);
    JSValue value = read_value(r, below);
    if (JS_IsException(value)) return false;
    JSValueConst earlier = granary_own(seen, name);
    // Symbols with the same description are saved under one name, as uncarried values that `migrate` can delete.
    if (!JS_IsUninitialized(earlier) && !(is_uncarried(r, earlier) && is_uncarried(r, value))) {
        return JS_FreeValue(r->ctx, value), refuse_duplicate(r, name, start), false;
    }
    if (seen != target) granary_define(r->ctx, seen, name, JS_DupValue(r->ctx, value));
    return granary_restore(r->ctx, target, name, value);
}

static bool read_fields(Reader *r, JSValueConst target, const Tags *tags, JSValueConst drops) {
    if (!tags->has_fields) return true;
    r->at = tags->start;
    // Other objects start with properties that a saved field replaces, such as an error's `stack`.
    bool is_blank = granary_kind(r->ctx, target) == KIND_OBJECT && granary_key_count(target) == 0;
    JSValue seen = is_blank ? JS_DupValue(r->ctx, target) : JS_NewObject(r->ctx);
    bool is_done = true;
    for (bool is_first = true; is_done && granary_next_item(&r->at, is_first); is_first = false) {
        const uint8_t *start = r->at;
        bool is_special = may_be_tag(r->at);
        JSAtom key = granary_read_key(r->ctx, &r->at);
        if (!key) return JS_FreeValue(r->ctx, seen), false;
        uint32_t tag = is_special ? tag_of(r, key) : TAG_COUNT;
        if (tag >= OBJECTS && tag < TAG_COUNT) r->at = granary_skip_value(r->at);
        else is_done = read_field(r, target, seen, key = is_special ? unescape(r, key) : key, start, drops);
        JS_FreeAtom(r->ctx, key);
    }
    return JS_FreeValue(r->ctx, seen), is_done;
}

// Into an array or a set.
static bool read_items(Reader *r, JSValueConst target, JSValueConst drops) {
    bool is_set = granary_kind(r->ctx, target) == KIND_SET;
    for (bool is_first = true; granary_next_item(&r->at, is_first); is_first = false) {
        JSValue value = read_value(r, drops);
        if (JS_IsException(value)) return false;
        if (is_set) granary_put(r->ctx, target, value, JS_UNDEFINED);
        else granary_push(r->ctx, target, value);
    }
    if (!is_set) granary_trim(r->ctx, target);
    return true;
}

static bool read_entry(Reader *r, JSValueConst map, JSValueConst drops) {
    uint8_t *start = r->at;
    const char *problem = "an entry of `$map` that is not a key and a value";
    if (*start != '[' || !granary_next_item(&r->at, true)) return refuse(r, problem, start), false;
    bool has_name = !JS_IsUndefined(drops) && (*r->at | 0x20) != '{' && *r->at != 'n';
    JSValue key = read_value(r, JS_UNDEFINED);
    if (JS_IsException(key)) return false;
    if (!granary_next_item(&r->at, false)) return JS_FreeValue(r->ctx, key), refuse(r, problem, start), false;
    JSAtom name = has_name ? JS_ValueToAtom(r->ctx, key) : JS_ATOM_NULL;
    JSValueConst below = drops_below(r, drops, name);
    JS_FreeAtom(r->ctx, name);
    JSValue value = !JS_IsString(below) ? read_value(r, below) : drop(r, below) ? JS_UNDEFINED : JS_EXCEPTION;
    // A codec may load two keys as one object.
    bool may_repeat = JS_IsObject(key);
    if (JS_IsException(value) || JS_IsString(below)) JS_FreeValue(r->ctx, key);
    else if (!granary_put(r->ctx, map, key, value) && !may_repeat) return refuse(r, "a key twice in one `$map`", start), false;
    if (JS_IsException(value)) return false;
    return !granary_next_item(&r->at, false) || (refuse(r, problem, start), false);
}

static bool read_contents(Reader *r, JSValueConst object, const Tags *tags, JSValueConst drops) {
    uint32_t present = tags->present & (BIT(MAP) | BIT(SET));
    if (!present) return true;
    bool is_map = present == BIT(MAP);
    r->at = tags->values[is_map ? MAP : SET];
    if (*r->at != '[' || granary_kind(r->ctx, object) != (is_map ? KIND_MAP : KIND_SET)) {
        return refuse(r, is_map ? "an invalid `$map`" : "an invalid `$set`", r->at), false;
    }
    if (!is_map) return read_items(r, object, drops);
    for (bool is_first = true; granary_next_item(&r->at, is_first); is_first = false) {
        if (!read_entry(r, object, drops)) return false;
    }
    return true;
}

static void open_document(Reader *r, Document *document, const Tags *tags) {
    r->document = document;
    uint8_t *at = tags->present & BIT(OBJECTS) ? tags->values[OBJECTS] : NULL;
    if (!at || *at != '[') return;
    for (bool is_first = true; granary_next_item(&at, is_first); is_first = false) {
        VECTOR_PUSH(document->table, Shared, (Shared){at});
        at = granary_skip_value(at);
    }
}

// Fills the shared objects, unless reading has failed, and frees the table.
static bool close_document(Reader *r, Document *document, bool is_done) {
    for (uint32_t i = 0; is_done && i < VECTOR_COUNT(document->unfilled, Shared *); i++) {
        Shared *shared = VECTOR_AT(document->unfilled, Shared *, i);
        JSValueConst object = granary_object(shared->object);
        Tags tags;
        if (*(r->at = shared->start) == '[') is_done = read_items(r, object, shared->drops);
        else is_done = scan(r, shared->start, &tags) && fill(r, object, &tags, shared->drops);
    }
    for (uint32_t i = 0; i < VECTOR_COUNT(document->unfilled, Shared *); i++) {
        JS_FreeValue(r->ctx, granary_object(VECTOR_AT(document->unfilled, Shared *, i)->object));
    }
    free(document->table.at);
    free(document->unfilled.at);
    return is_done;
}

static JSValue read_saved(Reader *r, const Tags *tags) {
    Document *outer = r->document, inner = {JS_UNDEFINED};
    open_document(r, &inner, tags);
    JSValue saved = read_tag(r, tags, SAVED);
    bool is_done = close_document(r, &inner, !JS_IsException(saved));
    r->document = outer;
    return is_done ? saved : (JS_FreeValue(r->ctx, saved), JS_EXCEPTION);
}

// Passes the tags to the hook. Those with members get `true`, since `fill` reads them.
static JSValue create_rare(Reader *r, const Tags *tags) {
    JSValue node = JS_NewObject(r->ctx), value = JS_UNDEFINED;
    uint32_t uncarried_count = r->uncarried_count;
    for (uint32_t tag = 0; tag < TAG_COUNT && !JS_IsException(value); tag++) {
        if (!(tags->present & BIT(tag)) || tag == OBJECTS || tag == HIDDEN) continue;
        value = tag == MAP || tag == SET ? JS_TRUE : tag == SAVED ? read_saved(r, tags) : read_tag(r, tags, tag);
        if (!JS_IsException(value)) JS_DefinePropertyValue(r->ctx, node, r->tags[tag], value, JS_PROP_C_W_E);
    }
    JSValue is_whole = JS_NewBool(r->ctx, r->uncarried_count == uncarried_count);
    if (!JS_IsException(value)) value = HOOK(r->ctx, r->hooks, "create", node, is_whole);
    JS_FreeValue(r->ctx, node);
    r->uncarried_count += is_uncarried(r, value);
    return value;
}

// The result of the hook for `$class`, which is `null` for an unknown class. No reference is added.
static JSValueConst class_of(Reader *r, const Tags *tags) {
    if (!(tags->present & BIT(CLASS)) || *tags->values[CLASS] != '"') return JS_NULL;
    JSValue name = read_tag(r, tags, CLASS);
    if (JS_IsException(name)) return name;
    JSAtom key = JS_ValueToAtom(r->ctx, name);
    JSValueConst found = granary_own(r->classes, key);
    if (JS_IsUninitialized(found)) {
        found = HOOK(r->ctx, r->hooks, "classNamed", name);
        if (!JS_IsException(found)) granary_define(r->ctx, r->classes, key, found);
    }
    JS_FreeAtom(r->ctx, key);
    JS_FreeValue(r->ctx, name);
    return found;
}

// The functions below return `JS_UNINITIALIZED` for what they leave to the hook.

static JSValue create_instance(Reader *r, const Tags *tags) {
    JSValueConst class = class_of(r, tags);
    if (!JS_IsObject(class)) return JS_IsException(class) ? JS_EXCEPTION : JS_UNINITIALIZED;
    JSValue instance = JS_NewObjectProto(r->ctx, item(r, class, PROTOTYPE));
    JSValueConst initializers = item(r, class, INITIALIZERS);
    for (uint32_t i = 0; i < granary_array_length(initializers); i++) {
        JSValue result = JS_Call(r->ctx, item(r, initializers, i), instance, 0, NULL);
        JS_FreeValue(r->ctx, JS_IsException(result) ? JS_GetException(r->ctx) : result);
        if (JS_IsException(result)) return JS_FreeValue(r->ctx, instance), JS_UNINITIALIZED;
    }
    return instance;
}

// The bytes between the quotes of a tag's value, escapes included. There are none if it is not a string.
static Units raw_text(const Tags *tags, uint32_t tag) {
    uint8_t *at = tags->values[tag];
    return (Units){at + 1, *at == '"' ? granary_skip_value(at) - at - 2 : 0};
}

static JSValue create_bigint(Reader *r, Units text) {
    const char *digits = (const char *)text.at + (*(const char *)text.at == '-');
    size_t count = strspn(digits, "0123456789");
    if (count == 0 || digits + count != (const char *)text.at + text.length) return JS_UNINITIALIZED;
    return granary_parse_bigint(r->ctx, text.at);
}

static void *reallocate(JSRuntime *rt, void *opaque, void *block, size_t size) {
    return GRANARY_COLLECTING(js_realloc_rt(rt, block, size));
}

// Negative for any other byte.
static int base64_digit(uint8_t byte) {
    if (byte >= 'a') return byte <= 'z' ? byte - 'a' + 26 : -1;
    if (byte >= 'A') return byte <= 'Z' ? byte - 'A' : -1;
    return byte >= '0' && byte <= '9' ? byte - '0' + 52 : byte == '+' ? 62 : byte == '/' ? 63 : -1;
}

static JSValue create_buffer(Reader *r, Units text) {
    const uint8_t *digits = text.at;
    if (text.length == 0 || text.length % 4) return JS_UNINITIALIZED;
    size_t count = text.length - (digits[text.length - 1] == '=' ? 1 + (digits[text.length - 2] == '=') : 0);
    size_t length = (uint64_t)count * 3 / 4;
    uint8_t *bytes = reallocate(JS_GetRuntime(r->ctx), NULL, NULL, length), *out = bytes;
    for (uint32_t i = 0, bits = 0; i < count; i++) {
        int digit = base64_digit(digits[i]);
        if (digit < 0) return js_free(r->ctx, bytes), JS_UNINITIALIZED;
        bits = bits << 6 | digit;
        if (i % 4) *out++ = bits >> (6 - i % 4 * 2);
    }
    return JS_NewArrayBuffer(r->ctx, bytes, length, 0, reallocate, NULL, false);
}

// A scalar, or an object of the right kind and class without its members.
static JSValue create(Reader *r, const Tags *tags) {
    JSValue value = JS_UNINITIALIZED;
    double time;
    r->has_bigint_tags |= (tags->present & BIT(BIGINT)) != 0;
    switch (tags->present & ~BIT(HIDDEN)) {
    case 0: return JS_NewObject(r->ctx);
    case BIT(MAP): return granary_new_collection(r->ctx, KIND_MAP);
    case BIT(SET): return granary_new_collection(r->ctx, KIND_SET);
    case BIT(CLASS): value = create_instance(r, tags); break;
    case BIT(BIGINT): value = create_bigint(r, raw_text(tags, BIGINT)); break;
    case BIT(BYTES): value = create_buffer(r, raw_text(tags, BYTES)); break;
    case BIT(DATE):
        if (!isnan(time = granary_parse_date(raw_text(tags, DATE)))) value = JS_NewDate(r->ctx, time);
    }
    return JS_IsUninitialized(value) ? create_rare(r, tags) : value;
}

static bool fill_instance(Reader *r, JSValueConst instance, JSValueConst class, Tags *tags, JSValueConst drops) {
    JSValue fields = JS_NewObject(r->ctx), result = JS_EXCEPTION;
    if (read_fields(r, fields, tags, drops)) {
        result = granary_assign(r->ctx, instance, fields, JS_UNDEFINED, item(r, class, ADDED));
    }
    JS_FreeValue(r->ctx, fields);
    if (!JS_IsString(result)) return !JS_IsException(result);
    r->uncarried_count++;
    JSValue name = read_tag(r, tags, CLASS), marked = HOOK(r->ctx, r->hooks, "markRemoved", instance, result, name);
    JS_FreeValue(r->ctx, name);
    JS_FreeValue(r->ctx, result);
    return !JS_IsException(marked);
}

static bool fill(Reader *r, JSValueConst object, Tags *tags, JSValueConst drops) {
    if (is_uncarried(r, object)) {
        JSValue fields = JS_GetPropertyStr(r->ctx, object, "fields");
        bool is_done = !JS_IsObject(fields) || read_fields(r, fields, tags, drops);
        return JS_FreeValue(r->ctx, fields), is_done;
    }
    if (tags->present & BIT(SAVED)) return true;
    JSValueConst class = class_of(r, tags);
    if (JS_IsException(class) || !read_contents(r, object, tags, drops)) return false;
    if (!(JS_IsObject(class) ? fill_instance(r, object, class, tags, drops) : read_fields(r, object, tags, drops))) {
        return false;
    }
    JSValue hidden = read_tag(r, tags, HIDDEN);
    bool is_done = !JS_IsException(hidden) && granary_hide(r->ctx, object, hidden);
    return JS_FreeValue(r->ctx, hidden), is_done;
}

static JSValue create_shared(Reader *r, Shared *shared) {
    if (*shared->start == '[') return JS_NewArray(r->ctx);
    Tags tags;
    if (!scan(r, shared->start, &tags)) return JS_EXCEPTION;
    tags.present &= ~SCALAR_TAGS;
    JSValue object = create(r, &tags);
    if (JS_IsObject(object) || JS_IsException(object)) return object;
    return JS_FreeValue(r->ctx, object), refuse(r, "a shared value that is not an object", shared->start);
}

static JSValue read_reference(Reader *r, uint8_t *at, JSValueConst drops) {
    Document *document = r->document;
    uint8_t *start = at;
    JSValue ref = (*at | 0x20) == '{' ? JS_NULL : granary_read_scalar(r->ctx, &at);
    if (JS_IsException(ref)) return ref;
    Units text = JS_IsString(ref) ? granary_units(ref) : (Units){0};
    bool is_root = text.length == 4 && !text.is_wide && !memcmp(text.at, "root", 4);
    uint32_t index = JS_VALUE_GET_TAG(ref) == JS_TAG_INT ? JS_VALUE_GET_INT(ref) : -1;
    JS_FreeValue(r->ctx, ref);
    if (is_root && JS_IsObject(document->root)) return JS_DupValue(r->ctx, document->root);
    Shared *shared = index < VECTOR_COUNT(document->table, Shared) ? &VECTOR_AT(document->table, Shared, index) : NULL;
    if (!shared || (*shared->start | 0x20) != '{') return refuse(r, "an invalid `$ref`", start);
    if (!shared->object) {
        JSValue object = create_shared(r, shared);
        if (JS_IsException(object)) return object;
        *shared = (Shared){shared->start, JS_VALUE_GET_PTR(object), drops};
        VECTOR_PUSH(document->unfilled, Shared *, shared);
    }
    return JS_DupValue(r->ctx, granary_object(shared->object));
}

static JSValue read_object(Reader *r, JSValueConst drops) {
    Tags tags;
    if (!scan(r, r->at, &tags)) return JS_EXCEPTION;
    JSValue value = tags.present & BIT(REF)         ? read_reference(r, tags.values[REF], drops)
                    : tags.present & BIT(UNDEFINED) ? JS_UNDEFINED
                                                    : create(r, &tags);
    if (JS_IsObject(value) && !(tags.present & SCALAR_TAGS) && !fill(r, value, &tags, drops)) {
        return JS_FreeValue(r->ctx, value), JS_EXCEPTION;
    }
    r->at = tags.end;
    return value;
}

static JSValue read_array(Reader *r, JSValueConst drops) {
    JSValue array = JS_NewArray(r->ctx);
    return read_items(r, array, drops) ? array : (JS_FreeValue(r->ctx, array), JS_EXCEPTION);
}

static JSValue read_value(Reader *r, JSValueConst drops) {
    if ((*r->at | 0x20) != '{') return granary_read_scalar(r->ctx, &r->at);
    // The text's depth is checked already, but references among tags can form a chain or a cycle.
    if (r->depth == NESTING_LIMIT) return refuse(r, "too deep a nesting", r->at);
    r->depth++;
    JSValue value = *r->at == '{' ? read_object(r, drops) : read_array(r, drops);
    r->depth--;
    return value;
}

static JSValue read_state(Reader *r, JSValueConst root, JSValueConst drops) {
    uint8_t *start = (uint8_t *)granary_turn.state.at;
    bool is_too_deep;
    const uint8_t *error = granary_find_syntax_error(start, start + granary_turn.state.length, &is_too_deep);
    if (error) return refuse(r, is_too_deep ? "too deep a nesting" : "a JSON syntax error", error);
    if (*(start = granary_skip_space(start)) != '{') return JS_UNDEFINED;
    Tags tags;
    if (!scan(r, start, &tags)) return JS_EXCEPTION;
    Document document = {root};
    open_document(r, &document, &tags);
    JSValue fields = JS_NewObject(r->ctx);
    JSValue hidden = read_fields(r, fields, &tags, drops) ? read_tag(r, &tags, HIDDEN) : JS_EXCEPTION;
    if (!close_document(r, &document, !JS_IsException(hidden))) {
        return JS_FreeValue(r->ctx, fields), JS_FreeValue(r->ctx, hidden), JS_EXCEPTION;
    }
    JSValue loaded[] = {fields, hidden, JS_DupValue(r->ctx, r->dropped), JS_NewBool(r->ctx, r->uncarried_count > 0),
        JS_NewBool(r->ctx, r->has_bigint_tags), JS_NewBool(r->ctx, document.table.length > 0)};
    return JS_NewArrayFrom(r->ctx, sizeof loaded / sizeof *loaded, loaded);
}

JSValue granary_load_state(JSContext *ctx, JSValueConst root, JSValueConst drops, JSValueConst hooks) {
    if (!granary_turn.state.at) return JS_UNDEFINED;
    Reader r = {ctx, hooks, .uncarried = JS_GetPropertyStr(ctx, hooks, "uncarried"), .classes = JS_NewObject(ctx),
        .dropped = granary_new_collection(ctx, KIND_SET)};
    for (uint32_t tag = 0; tag < TAG_COUNT; tag++) r.tags[tag] = JS_NewAtom(ctx, TAG_NAMES[tag]);
    JSValue loaded = read_state(&r, root, drops);
    // In reverse, which restores the list of free atoms as it is in the base image.
    for (uint32_t tag = TAG_COUNT; tag > 0; tag--) JS_FreeAtom(ctx, r.tags[tag - 1]);
    JS_FreeValue(ctx, r.uncarried);
    JS_FreeValue(ctx, r.classes);
    JS_FreeValue(ctx, r.dropped);
    return loaded;
}
