// The functions of objects.h. This file is part of internals.c, since it needs QuickJS's private data structures.

#include "objects.h"

Kind granary_kind(JSContext *ctx, JSValueConst object) {
    JSClassID id = JS_VALUE_GET_OBJ(object)->class_id;
    switch (id) {
    case JS_CLASS_OBJECT: return KIND_OBJECT;
    case JS_CLASS_ARRAY: return KIND_ARRAY;
    case JS_CLASS_MAP: return KIND_MAP;
    case JS_CLASS_SET: return KIND_SET;
    case JS_CLASS_DATE: return KIND_DATE;
    case JS_CLASS_ARRAY_BUFFER: return KIND_BUFFER;
    case JS_CLASS_ERROR: return KIND_ERROR;
    case JS_CLASS_REGEXP: return KIND_REGEXP;
    }
    if (is_typed_array(id) || id == JS_CLASS_DATAVIEW) return KIND_VIEW;
    return JS_IsFunction(ctx, object) ? KIND_FUNCTION : id == JS_CLASS_PROXY ? KIND_PROXY : KIND_OTHER;
}

JSValueConst granary_prototype(JSValueConst object) {
    JSObject *prototype = JS_VALUE_GET_OBJ(object)->shape->proto;
    return prototype ? JS_MKPTR(JS_TAG_OBJECT, prototype) : JS_NULL;
}

bool granary_has_builtin_prototype(JSContext *ctx, JSValueConst object) {
    return granary_prototype(object) == ctx->class_proto[JS_VALUE_GET_OBJ(object)->class_id];
}

bool granary_is_shared(JSValueConst object) { return JS_REF_COUNT(JS_VALUE_GET_OBJ(object)) > 1; }

bool granary_has(JSValueConst value, JSAtom key) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    if (object->fast_array && __JS_AtomIsTaggedInt(key)) return __JS_AtomToUInt32(key) < object->u.array.count;
    while (object && !find_own_property1(object, key)) object = object->shape->proto;
    return object;
}

bool granary_is_enumerable(JSValueConst object, JSAtom key) {
    JSShapeProperty *property = find_own_property1(JS_VALUE_GET_OBJ(object), key);
    return property && property->flags & JS_PROP_ENUMERABLE;
}

// Whether a key is that of a private field whose name is the start of `name`.
static bool is_private_named(JSRuntime *rt, JSAtom key, JSString *name, uint32_t length) {
    if (!is_private_field(rt, key)) return false;
    return rt->atom_array[key]->len == length && js_string_memcmp(rt->atom_array[key], name, length) == 0;
}

JSAtom granary_private_key(JSContext *ctx, JSValueConst object, JSAtom name) {
    if (__JS_AtomIsTaggedInt(name)) return JS_ATOM_NULL;
    JSString *text = ctx->rt->atom_array[name];
    uint32_t length = text->len, skipped = 0;
    for (; length > 0 && string_get(text, length - 1) == '~'; length--) skipped++;
    JSShape *shape = JS_VALUE_GET_OBJ(object)->shape;
    for (uint32_t i = 0; i < shape->prop_count; i++) {
        JSAtom key = get_shape_prop(shape)[i].atom;
        if (is_private_named(ctx->rt, key, text, length) && skipped-- == 0) return key;
    }
    return JS_ATOM_NULL;
}

Units granary_key_units(JSContext *ctx, JSAtom key, char digits[static 12]) {
    if (__JS_AtomIsTaggedInt(key)) return (Units){digits, u32toa(digits, __JS_AtomToUInt32(key))};
    return granary_units(JS_MKPTR(JS_TAG_STRING, ctx->rt->atom_array[key]));
}

void granary_close(JSContext *ctx, Cursor *cursor) {
    if (cursor->record) map_decref_record(ctx->rt, cursor->record);
    cursor->record = NULL;
}

// Holds the record as an iterator does, so that deleting it leaves its links.
static bool next_record(JSContext *ctx, JSObject *collection, Cursor *cursor) {
    JSMapRecord *record = cursor->record;
    if (record && cursor->place == AT_MAP_KEY) {
        cursor->place = AT_MAP_VALUE;
        cursor->value = record->empty ? JS_UNDEFINED : record->value;
        return true;
    }
    struct list_head *records = &collection->u.map_state->records, *link = record ? record->link.next : records->next;
    granary_close(ctx, cursor);
    while (link != records && list_entry(link, JSMapRecord, link)->empty) link = link->next;
    if (link == records) return false;
    cursor->record = record = list_entry(link, JSMapRecord, link);
    record->ref_count++;
    cursor->place = collection->class_id == JS_CLASS_MAP ? AT_MAP_KEY : AT_SET_MEMBER;
    cursor->value = record->key;
    return true;
}

static bool next_property(JSContext *ctx, JSObject *object, Cursor *cursor) {
    bool is_array = object->class_id == JS_CLASS_ARRAY;
    while (cursor->index < object->shape->prop_count) {
        uint32_t index = cursor->index++;
        JSShapeProperty *properties = get_shape_prop(object->shape);
        JSAtom key = cursor->key = properties[index].atom;
        if (key == JS_ATOM_NULL || (is_array && key == JS_ATOM_length)) continue;
        bool is_data = !(properties[index].flags & JS_PROP_TMASK);
        cursor->value = is_data ? object->prop[index].u.value : JS_UNDEFINED;
        cursor->is_enumerable = properties[index].flags & JS_PROP_ENUMERABLE;
        cursor->repeats = 0;
        JSAtomKindEnum kind = JS_AtomGetKind(ctx, key);
        if (kind == JS_ATOM_KIND_PRIVATE) {
            if (!is_private_field(ctx->rt, key)) continue;
            JSString *name = ctx->rt->atom_array[key];
            for (uint32_t i = 0; i < index; i++) {
                cursor->repeats += is_private_named(ctx->rt, properties[i].atom, name, name->len);
            }
            cursor->place = AT_PRIVATE_FIELD;
        } else if (kind == JS_ATOM_KIND_SYMBOL) cursor->place = AT_SYMBOL;
        else cursor->place = !is_data ? AT_ACCESSOR : is_array && __JS_AtomIsTaggedInt(key) ? AT_ITEM : AT_FIELD;
        return true;
    }
    return false;
}

bool granary_next(JSContext *ctx, JSValueConst value, Cursor *cursor) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    if (cursor->is_in_properties) return next_property(ctx, object, cursor);
    if (object->class_id == JS_CLASS_ARRAY && object->fast_array && cursor->index < object->u.array.count) {
        cursor->place = AT_ITEM;
        cursor->is_enumerable = true;
        cursor->key = __JS_AtomFromUInt32(cursor->index);
        cursor->value = object->u.array.u.values[cursor->index++];
        return true;
    }
    bool is_collection = object->class_id == JS_CLASS_MAP || object->class_id == JS_CLASS_SET;
    if (is_collection && next_record(ctx, object, cursor)) return true;
    cursor->is_in_properties = true;
    cursor->index = 0;
    return next_property(ctx, object, cursor);
}

JSValue granary_cursor_key(JSContext *ctx, const Cursor *cursor) {
    JSMapRecord *record = cursor->record;
    if (!record) return JS_AtomToString(ctx, cursor->key);
    return record->empty ? JS_UNDEFINED : js_dup(record->key);
}

// The record keeps its place in the order.
static bool replace_key(JSContext *ctx, JSMapRecord *record, JSValue key) {
    key = map_normalize_key(ctx, key);
    uint32_t hash = map_hash_key(ctx, key);
    JSMapState *map = record->map;
    if (map_find_record_hash(ctx, map, key, hash)) return JS_FreeValue(ctx, key), false;
    JSMapRecord **link = &map->hash_table[record->hash & (map->hash_size - 1)];
    while (*link != record) link = &(*link)->hash_next;
    *link = record->hash_next;
    link = &map->hash_table[hash & (map->hash_size - 1)];
    record->hash = hash;
    record->hash_next = *link;
    *link = record;
    set_value(ctx, &record->key, key);
    return true;
}

bool granary_replace(JSContext *ctx, JSValueConst object, Cursor *cursor, JSValue value) {
    JSMapRecord *record = cursor->record;
    if (record && record->empty) return JS_FreeValue(ctx, value), true;
    if (record && cursor->place != AT_MAP_VALUE) return replace_key(ctx, record, value);
    JSProperty *slot;
    JSShapeProperty *property = record ? NULL : find_own_property(&slot, JS_VALUE_GET_OBJ(object), cursor->key);
    if (record) set_value(ctx, &record->value, value);
    else if (property && !(property->flags & (JS_PROP_TMASK | JS_PROP_LENGTH))) set_value(ctx, &slot->u.value, value);
    else return JS_DefinePropertyValue(ctx, object, cursor->key, value, JS_PROP_C_W_E) > 0;
    return true;
}

bool granary_overwrite(JSContext *ctx, JSValueConst object, JSAtom key, JSValue value) {
    JSProperty *slot;
    JSShapeProperty *property = find_own_property(&slot, JS_VALUE_GET_OBJ(object), key);
    if (!property || (property->flags != JS_PROP_C_W_E && !is_private_field(ctx->rt, key))) {
        return JS_FreeValue(ctx, value), false;
    }
    set_value(ctx, &slot->u.value, value);
    return true;
}

uint32_t granary_array_length(JSValueConst array) {
    JSValueConst length = JS_VALUE_GET_OBJ(array)->prop[0].u.value;
    return JS_VALUE_GET_TAG(length) == JS_TAG_INT ? JS_VALUE_GET_INT(length) : (uint32_t)JS_VALUE_GET_FLOAT64(length);
}

bool granary_is_packed(JSValueConst value) {
    JSObject *array = JS_VALUE_GET_OBJ(value);
    return array->fast_array && array->u.array.count == granary_array_length(value) &&
           array->shape->prop_count - array->shape->deleted_prop_count == 1;
}

// The allocator traps instead of failing.
void granary_push(JSContext *ctx, JSValueConst array, JSValue item) {
    add_fast_array_element(ctx, JS_VALUE_GET_OBJ(array), item, 0);
}

void granary_trim(JSContext *ctx, JSValueConst value) {
    JSObject *array = JS_VALUE_GET_OBJ(value);
    uint32_t count = array->u.array.count;
    if (!array->fast_array || count == 0 || count == array->u.array.u1.size) return;
    array->u.array.u.values = js_realloc(ctx, array->u.array.u.values, sizeof(JSValue) * count);
    array->u.array.u1.size = count;
}

JSValue granary_new_collection(JSContext *ctx, Kind kind) {
    return js_map_constructor(ctx, JS_UNDEFINED, 0, NULL, kind == KIND_SET ? MAGIC_SET : 0);
}

bool granary_put(JSContext *ctx, JSValueConst collection, JSValue key, JSValue value) {
    const JSMapState *state = JS_VALUE_GET_OBJ(collection)->u.map_state;
    uint32_t count = state->record_count;
    int magic = JS_VALUE_GET_OBJ(collection)->class_id == JS_CLASS_SET ? MAGIC_SET : 0;
    JS_FreeValue(ctx, js_map_set(ctx, collection, 2, (JSValueConst[]){key, value}, magic));
    JS_FreeValue(ctx, key);
    JS_FreeValue(ctx, value);
    return state->record_count > count;
}

double granary_time_of(JSValueConst date) {
    JSValueConst time = JS_VALUE_GET_OBJ(date)->u.object_data;
    return JS_VALUE_GET_TAG(time) == JS_TAG_INT ? JS_VALUE_GET_INT(time) : JS_VALUE_GET_FLOAT64(time);
}

JSValueConst granary_buffer_of(JSValueConst view) {
    return JS_MKPTR(JS_TAG_OBJECT, JS_VALUE_GET_OBJ(view)->u.typed_array->buffer);
}
