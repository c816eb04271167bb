// Writes a state as the JSON of docs/reference/states.md, straight into one buffer.
//
// A first pass finds the objects that the state refers to more than once. The second writes those to the table
// `$objects`, and all others in place. src/runtime/save.ts supplies the tags of classes and of rare built-in objects.

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "abi.h"
#include "dates.h"
#include "dtoa.h"
#include "state.h"

// Deeper objects move to the table, so that neither the stack nor a parser limits a linked structure.
enum { INLINE_DEPTH = 24 };
// A string is written in pieces of this many code units, each of which takes at most six bytes.
enum { PIECE = 1024 };
#define MAX_SAFE_INTEGER 9007199254740991.0

// What is known about an object. From `IN_TABLE` on, the state is that plus its index in the table.
enum { UNSEEN, SEEN_ONCE, WRITTEN, SEEN_AGAIN, ROOT, IN_TABLE };

typedef struct {
    JSContext *ctx;
    JSValueConst hooks;
    Vector text;
    // Only objects with several references.
    Table objects;
    Vector table;
    // By prototype and kind, one more than the index of the result of `classTags` in `class_tags`.
    Table classes;
    Vector class_tags;
    // Once a hook has thrown, no other is called and the text is discarded.
    bool has_failed;
} Writer;

static inline void put_bytes(Writer *w, const char *bytes, size_t length) {
    memcpy(granary_reserve(&w->text, length), bytes, length);
    w->text.length += length;
}

#define PUT(w, literal) put_bytes(w, literal, sizeof literal - 1)

// Starts an item or a member. No value ends with an opening bracket.
static void separate(Writer *w) {
    if (w->text.length > 0 && (w->text.at[w->text.length - 1] | 0x20) != '{') PUT(w, ",");
}

static void put_integer(Writer *w, int64_t value) { w->text.length += i64toa(granary_reserve(&w->text, 24), value); }

static uint32_t unit_at(Units units, size_t index) {
    return units.is_wide ? ((uint16_t *)units.at)[index] : ((uint8_t *)units.at)[index];
}

static bool is_surrogate(uint32_t unit) { return unit >> 11 == 0xD800 >> 11; }

static bool is_pair(Units units, size_t index) {
    return unit_at(units, index) >> 10 == 0xD800 >> 10 && index + 1 < units.length &&
           unit_at(units, index + 1) >> 10 == 0xDC00 >> 10;
}

static uint8_t *escape(uint8_t *out, uint32_t unit) {
    static const char NAMED[] = "\"\\\b\f\n\r\t";
    const char *named = unit && unit < 0x80 ? strchr(NAMED, unit) : NULL;
    *out++ = '\\';
    *out++ = named ? "\"\\bfnrt"[named - NAMED] : 'u';
    for (int shift = 12; !named && shift >= 0; shift -= 4) *out++ = "0123456789abcdef"[unit >> shift & 15];
    return out;
}

// As UTF-8, without quotes. Text that is JSON already needs no escapes.
static void put_units(Writer *w, Units units, bool is_json) {
    for (size_t i = 0; i < units.length;) {
        size_t end = units.length - i > PIECE ? i + PIECE : units.length;
        uint8_t *out = granary_reserve(&w->text, 6 * (end - i));
        for (; i < end; i++) {
            uint32_t point = unit_at(units, i);
            if (point < 0x80 && (is_json || (point >= ' ' && point != '"' && point != '\\'))) {
                *out++ = point;
                continue;
            }
            if (is_pair(units, i)) point = 0x10000 + ((point & 0x3FF) << 10 | (unit_at(units, ++i) & 0x3FF));
            if (point < 0x80 || is_surrogate(point)) {
                out = escape(out, point);
                continue;
            }
            int more = point < 0x800 ? 1 : point < 0x10000 ? 2 : 3;
            *out++ = (0xFF80 >> more & 0xFF) | point >> 6 * more;
            while (more-- > 0) *out++ = 0x80 | (point >> 6 * more & 0x3F);
        }
        w->text.length = out - w->text.at;
    }
}

// Consumes the result of a hook or of a conversion, and returns it as a flat string, or `undefined`.
static JSValue flatten(Writer *w, JSValue value) {
    if (JS_VALUE_GET_TAG(value) == JS_TAG_STRING || JS_IsUndefined(value)) return value;
    JSValue flat = JS_IsException(value) ? value : JS_ToString(w->ctx, value);
    JS_FreeValue(w->ctx, value);
    if (!JS_IsException(flat)) return flat;
    w->has_failed = true;
    return JS_UNDEFINED;
}

static JSValue ask(Writer *w, const char *hook, JSValueConst object) {
    return w->has_failed ? JS_UNDEFINED : flatten(w, HOOK(w->ctx, w->hooks, hook, object));
}

// Consumes `tags`, which are members of a JSON object.
static void put_tags(Writer *w, JSValue tags) {
    if (JS_IsString(tags) && granary_units(tags).length > 0) {
        separate(w);
        put_units(w, granary_units(tags), true);
    }
    JS_FreeValue(w->ctx, tags);
}

// Consumes `value`.
static void put_quoted(Writer *w, JSValue value) {
    JSValue flat = flatten(w, value);
    PUT(w, "\"");
    if (JS_IsString(flat)) put_units(w, granary_units(flat), false);
    PUT(w, "\"");
    JS_FreeValue(w->ctx, flat);
}

static void write_string(Writer *w, JSValueConst value) {
    JSValue flat = flatten(w, JS_DupValue(w->ctx, value));
    Units units = JS_IsString(flat) ? granary_units(flat) : (Units){0};
    bool is_well_formed = true;
    for (size_t i = 0; units.is_wide && i < units.length; i++) {
        if (is_pair(units, i)) i++;
        else if (is_surrogate(unit_at(units, i))) is_well_formed = false;
    }
    if (is_well_formed) return put_quoted(w, flat);
    // Many JSON readers refuse a lone surrogate.
    PUT(w, "{\"$string\":");
    put_quoted(w, JS_JSONStringify(w->ctx, flat, JS_UNDEFINED, JS_UNDEFINED));
    PUT(w, "}");
    JS_FreeValue(w->ctx, flat);
}

static void write_number(Writer *w, double number) {
    if (number == 0 && signbit(number)) return PUT(w, "{\"$number\":\"-0\"}");
    // A long integer without a tag is another language's, and exact.
    bool is_tagged = !(fabs(number) <= MAX_SAFE_INTEGER);
    if (!is_tagged && number == trunc(number)) return put_integer(w, number);
    if (is_tagged) PUT(w, "{\"$number\":\"");
    JSDTOATempMem memory;
    char *out = granary_reserve(&w->text, js_dtoa_max_len(number, 10, 0, JS_DTOA_FORMAT_FREE) + 1);
    w->text.length += js_dtoa(out, number, 10, 0, JS_DTOA_FORMAT_FREE, &memory);
    if (is_tagged) PUT(w, "\"}");
}

static void write_primitive(Writer *w, JSValueConst value) {
    if (JS_VALUE_GET_TAG(value) == JS_TAG_INT) put_integer(w, JS_VALUE_GET_INT(value));
    else if (JS_IsString(value)) write_string(w, value);
    else if (JS_IsNumber(value)) write_number(w, JS_VALUE_GET_FLOAT64(value));
    else if (JS_IsBool(value)) JS_VALUE_GET_BOOL(value) ? PUT(w, "true") : PUT(w, "false");
    else if (JS_IsNull(value)) PUT(w, "null");
    else if (JS_IsSymbol(value)) PUT(w, "{\"$unsupported\":\"a symbol\"}");
    else if (JS_IsObject(value)) PUT(w, "{\"$unsupported\":\"a function\"}");
    else if (!JS_IsBigInt(value)) PUT(w, "{\"$undefined\":true}");
    else {
        PUT(w, "{\"$bigint\":");
        put_quoted(w, JS_DupValue(w->ctx, value));
        PUT(w, "}");
    }
}

static void write_bytes(Writer *w, JSValueConst buffer) {
    static const char DIGITS[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    size_t length = 0;
    const uint8_t *bytes = JS_GetArrayBuffer(w->ctx, &length, buffer);
    // The hook has marked a detached buffer as unsupported.
    if (!bytes) return JS_FreeValue(w->ctx, JS_GetException(w->ctx));
    separate(w);
    PUT(w, "\"$bytes\":\"");
    uint8_t *out = granary_reserve(&w->text, (length + 2) / 3 * 4);
    for (size_t i = 0; i < length; i += 3) {
        size_t count = length - i < 3 ? length - i : 3;
        uint32_t bits = bytes[i] << 16 | (count > 1 ? bytes[i + 1] << 8 : 0) | (count > 2 ? bytes[i + 2] : 0);
        for (size_t digit = 0; digit < 4; digit++) *out++ = digit > count ? '=' : DIGITS[bits >> (18 - 6 * digit) & 63];
    }
    w->text.length = out - w->text.at;
    PUT(w, "\"");
}

// The tags of an object's class, or `undefined` if a hook writes all of the object. No reference is added.
static JSValueConst class_tags(Writer *w, JSValueConst object, Kind kind) {
    if (kind >= KIND_FUNCTION) return JS_UNDEFINED;
    if (granary_has_builtin_prototype(w->ctx, object)) return JS_NULL;
    // The hooks stand for the missing prototype.
    JSValueConst prototype = granary_prototype(object), key = JS_IsObject(prototype) ? prototype : w->hooks;
    Entry *entry = granary_insert(w->ctx, &w->classes, key, kind);
    if (!entry->state) {
        JSValue tags = ask(w, "classTags", object);
        VECTOR_PUSH(w->class_tags, JSValue, tags);
        entry->state = VECTOR_COUNT(w->class_tags, JSValue);
    }
    return VECTOR_AT(w->class_tags, JSValue, entry->state - 1);
}

static bool is_object(Writer *w, JSValueConst value) {
    return JS_IsObject(value) && granary_kind(w->ctx, value) != KIND_FUNCTION;
}

static void count_reference(Writer *w, Vector *pending, JSValueConst value) {
    if (!is_object(w, value)) return;
    if (granary_is_shared(value)) {
        Entry *entry = granary_insert(w->ctx, &w->objects, value, 0);
        if (entry->state == SEEN_ONCE) entry->state = SEEN_AGAIN;
        if (entry->state != UNSEEN) return;
        entry->state = SEEN_ONCE;
    }
    VECTOR_PUSH(*pending, void *, JS_VALUE_GET_PTR(JS_DupValue(w->ctx, value)));
}

static void count_members(Writer *w, Vector *pending, JSValueConst object) {
    for (Cursor cursor = {0}; granary_next(w->ctx, object, &cursor);) {
        if (cursor.place < AT_ACCESSOR) count_reference(w, pending, cursor.value);
    }
}

// Goes on from the pending objects, and frees their list.
static void count_pending(Writer *w, Vector *pending) {
    while (pending->length > 0) {
        pending->length -= sizeof(void *);
        JSValue object = granary_object(VECTOR_AT(*pending, void *, VECTOR_COUNT(*pending, void *)));
        Kind kind = granary_kind(w->ctx, object);
        if (!JS_IsUndefined(class_tags(w, object, kind))) {
            if (kind == KIND_VIEW) count_reference(w, pending, granary_buffer_of(object));
            count_members(w, pending, object);
        }
        JS_FreeValue(w->ctx, object);
    }
    free(pending->at);
}

static void write_object(Writer *w, JSValueConst object, uint32_t depth);

static void write_value(Writer *w, JSValueConst value, uint32_t depth) {
    if (!is_object(w, value)) return write_primitive(w, value);
    Entry unshared = {0}, *entry = granary_is_shared(value) ? granary_insert(w->ctx, &w->objects, value, 0) : &unshared;
    if (entry->state == ROOT) return PUT(w, "{\"$ref\":\"root\"}");
    // An object is met again after `WRITTEN` only if a codec has changed the state since the first pass.
    if (entry->state < WRITTEN && depth < INLINE_DEPTH) {
        entry->state = WRITTEN;
        JSValue held = JS_DupValue(w->ctx, value);
        write_object(w, held, depth + 1);
        return JS_FreeValue(w->ctx, held);
    }
    if (entry->state < IN_TABLE) {
        entry->state = IN_TABLE + VECTOR_COUNT(w->table, void *);
        VECTOR_PUSH(w->table, void *, JS_VALUE_GET_PTR(JS_DupValue(w->ctx, value)));
    }
    PUT(w, "{\"$ref\":");
    put_integer(w, entry->state - IN_TABLE);
    PUT(w, "}");
}

static void put_name(Writer *w, const Cursor *cursor, bool is_key) {
    char digits[12];
    Units name = granary_key_units(w->ctx, cursor->key, digits);
    separate(w);
    PUT(w, "\"");
    if (cursor->place == AT_SYMBOL) PUT(w, "Symbol(");
    else if (is_key && name.length > 0 && unit_at(name, 0) == '$') PUT(w, "$");
    put_units(w, name, false);
    if (cursor->place == AT_SYMBOL) PUT(w, ")");
    for (int i = 0; i < cursor->repeats; i++) PUT(w, "~");
    PUT(w, "\"");
}

// `$error` has the value of an error's own getter `stack`, which the SDK gives to a `CallError`.
static bool is_field(Writer *w, Kind kind, const Cursor *cursor) {
    if (cursor->record) return false;
    if (kind != KIND_ERROR || cursor->place != AT_ACCESSOR) return true;
    JSAtom stack = JS_NewAtom(w->ctx, "stack");
    JS_FreeAtom(w->ctx, stack);
    return cursor->key != stack;
}

static bool is_hidden(const Cursor *cursor) { return !cursor->is_enumerable && cursor->place != AT_PRIVATE_FIELD; }

static void write_fields(Writer *w, JSValueConst object, Kind kind, uint32_t depth) {
    bool has_hidden = false;
    for (Cursor cursor = {.is_in_properties = kind != KIND_ARRAY}; granary_next(w->ctx, object, &cursor);) {
        if (!is_field(w, kind, &cursor)) continue;
        has_hidden |= is_hidden(&cursor);
        put_name(w, &cursor, true);
        PUT(w, ":");
        if (cursor.place == AT_SYMBOL) PUT(w, "{\"$unsupported\":\"a property whose key is a symbol\"}");
        else if (cursor.place == AT_ACCESSOR) PUT(w, "{\"$unsupported\":\"a getter or setter\"}");
        else write_value(w, cursor.value, depth);
    }
    if (!has_hidden) return;
    PUT(w, ",\"$hidden\":[");
    for (Cursor cursor = {.is_in_properties = true}; granary_next(w->ctx, object, &cursor);) {
        if (is_field(w, kind, &cursor) && is_hidden(&cursor)) put_name(w, &cursor, false);
    }
    PUT(w, "]");
}

static void write_entries(Writer *w, JSValueConst collection, uint32_t depth) {
    for (Cursor cursor = {0}; granary_next(w->ctx, collection, &cursor) && cursor.record;) {
        separate(w);
        if (cursor.place == AT_MAP_KEY) PUT(w, "[");
        write_value(w, cursor.value, depth);
        if (cursor.place == AT_MAP_VALUE) PUT(w, "]");
    }
    PUT(w, "]");
}

// Also a frozen array, or one that was filled out of order, may have nothing but its items.
static bool is_dense(Writer *w, JSValueConst array) {
    if (granary_is_packed(array)) return true;
    uint32_t count = 0;
    for (Cursor cursor = {0}; granary_next(w->ctx, array, &cursor); count++) {
        if (cursor.place != AT_ITEM) return false;
    }
    return count == granary_array_length(array);
}

static void write_items(Writer *w, JSValueConst array, uint32_t depth) {
    PUT(w, "[");
    Cursor cursor = {0};
    bool is_packed = granary_is_packed(array);
    for (uint32_t i = 0; is_packed ? granary_next(w->ctx, array, &cursor) : i < granary_array_length(array); i++) {
        separate(w);
        // The key of an index holds no reference.
        write_value(w, is_packed ? cursor.value : granary_own(array, JS_NewAtomUInt32(w->ctx, i)), depth);
    }
    PUT(w, "]");
}

// What a built-in class keeps outside of its properties.
static void write_contents(Writer *w, JSValueConst object, Kind kind, uint32_t depth) {
    char date[DATE_LENGTH];
    if (kind == KIND_ARRAY) {
        PUT(w, "\"$array\":");
        put_integer(w, granary_array_length(object));
    } else if (kind == KIND_MAP || kind == KIND_SET) {
        kind == KIND_MAP ? PUT(w, "\"$map\":[") : PUT(w, "\"$set\":[");
        write_entries(w, object, depth);
    } else if (kind == KIND_DATE && granary_format_date(granary_time_of(object), date)) {
        PUT(w, "\"$date\":\"");
        put_bytes(w, date, DATE_LENGTH);
        PUT(w, "\"");
    } else if (kind != KIND_OBJECT) put_tags(w, ask(w, "contentTags", object));
    if (kind == KIND_BUFFER) write_bytes(w, object);
    if (kind != KIND_VIEW) return;
    PUT(w, ",\"$buffer\":");
    write_value(w, granary_buffer_of(object), depth);
}

static void write_object(Writer *w, JSValueConst object, uint32_t depth) {
    Kind kind = granary_kind(w->ctx, object);
    JSValueConst tags = class_tags(w, object, kind);
    if (kind == KIND_ARRAY && JS_IsNull(tags) && is_dense(w, object)) return write_items(w, object, depth);
    PUT(w, "{");
    if (JS_IsUndefined(tags)) {
        put_tags(w, ask(w, "wholeTags", object));
    } else {
        write_contents(w, object, kind, depth);
        put_tags(w, JS_DupValue(w->ctx, tags));
        write_fields(w, object, kind, depth);
    }
    PUT(w, "}");
}

// Writes the table, which grows meanwhile, and frees everything but the text.
static void finish(Writer *w) {
    if (w->table.length > 0) PUT(w, ",\"$objects\":[");
    for (uint32_t i = 0; i < VECTOR_COUNT(w->table, void *); i++) {
        JSValue object = granary_object(VECTOR_AT(w->table, void *, i));
        separate(w);
        write_object(w, object, 0);
        JS_FreeValue(w->ctx, object);
    }
    if (w->table.length > 0) PUT(w, "]");
    for (uint32_t i = 0; i < VECTOR_COUNT(w->class_tags, JSValue); i++) {
        JS_FreeValue(w->ctx, VECTOR_AT(w->class_tags, JSValue, i));
    }
    granary_free_table(w->ctx, &w->objects);
    granary_free_table(w->ctx, &w->classes);
    free(w->table.at);
    free(w->class_tags.at);
}

JSValue granary_save_state(JSContext *ctx, JSValueConst root, JSValueConst hooks) {
    Writer w = {ctx, hooks};
    Vector pending = {0};
    granary_insert(ctx, &w.objects, root, 0)->state = ROOT;
    count_members(&w, &pending, root);
    count_pending(&w, &pending);
    PUT(&w, "{");
    write_fields(&w, root, granary_kind(ctx, root), 0);
    finish(&w);
    PUT(&w, "}");
    if (w.has_failed) return free(w.text.at), JS_EXCEPTION;
    granary_turn.state = (Bytes){(char *)w.text.at, w.text.length};
    return JS_UNDEFINED;
}

JSValue granary_save_value(JSContext *ctx, JSValueConst value, JSValueConst hooks) {
    Writer w = {ctx, hooks};
    Vector pending = {0};
    count_reference(&w, &pending, value);
    count_pending(&w, &pending);
    PUT(&w, "\"$saved\":");
    write_value(&w, value, 0);
    finish(&w);
    JSValue tags = w.has_failed ? JS_EXCEPTION : JS_NewStringLen(ctx, (char *)w.text.at, w.text.length);
    free(w.text.at);
    return tags;
}
