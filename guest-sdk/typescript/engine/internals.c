// QuickJS with the changes of patches.mjs, and the functions of internals.h, jobs.h and objects.h.
// Compiling this file takes about a minute.

// Makes QuickJS pass every allocation to heap.c instead of pooling it. Its pools neither clear freed blocks nor keep a
// grain's allocations together. The macro has no other effect.
#define __SANITIZE_ADDRESS__ 1
#include "heap.h"
#include "hooks.h"
#include "internals.h"
#include "jobs.h"
#include "padding.h"
#include "utf8.h"
#define __builtin_frame_address(level) GRANARY_PADDING()
#include "quickjs-patched.c"

// Free entries in the tables of atoms and shapes. A grain that outgrows a table gets a whole copy of its own.
#define SPARE_ENTRIES 512

// `granary_define` caches this many shapes, of up to this many properties, after this many calls in a turn.
enum { CACHED_SHAPES = 256, CACHED_PROPERTIES = 32, UNCACHED_DEFINITIONS = 256 };
// An object with this many properties is a table, whose shape no other object will have.
enum { TABLE_PROPERTIES = 256 };

static struct list_head frozen;
static struct {
    uint32_t definitions, count;
    JSShape *shapes[CACHED_SHAPES];
} cache;

// Built-in functions are created on first use, which every grain would otherwise do for itself.
static void instantiate_builtins(JSContext *ctx) {
    struct list_head *link;
    list_for_each(link, &ctx->rt->gc_obj_list) {
        JSGCObjectHeader *header = list_entry(link, JSGCObjectHeader, link);
        if (JS_GC_TYPE(header) != JS_GC_OBJ_TYPE_JS_OBJECT) continue;
        JSObject *object = (JSObject *)header;
        for (int i = 0; i < object->shape->prop_count; i++) {
            JSShapeProperty *property = get_shape_prop(object->shape) + i;
            if (property->atom == JS_ATOM_NULL || (property->flags & JS_PROP_TMASK) != JS_PROP_AUTOINIT) continue;
            if (js_autoinit_get_id(&object->prop[i]) != JS_AUTOINIT_ID_PROP) continue;
            JS_AutoInitProperty(ctx, object, property->atom, &object->prop[i], property);
        }
    }
}

static void grow_tables(JSContext *ctx) {
    JSValue objects[SPARE_ENTRIES];
    for (int i = 0; i < SPARE_ENTRIES; i++) {
        char name[32];
        snprintf(name, sizeof name, "spare %d", i);
        objects[i] = JS_NewObject(ctx);
        JS_SetPropertyStr(ctx, objects[i], name, JS_NULL);
    }
    for (int i = SPARE_ENTRIES - 1; i >= 0; i--) JS_FreeValue(ctx, objects[i]);
}

void granary_freeze(JSContext *ctx) {
    JSRuntime *rt = ctx->rt;
    JS_SetGCThreshold(rt, SIZE_MAX);
    granary_release_shapes(rt);
    instantiate_builtins(ctx);
    grow_tables(ctx);
    JS_RunGC(rt);

    // The collector subtracts the references among the objects on its list, and keeps what has others left. So an
    // object that is not on the list is a root. It must be immortal, because the collector takes back any object
    // whose count reaches zero. An unshared shape must keep its count of one, and only its frozen owner refers to it.
    init_list_head(&frozen);
    struct list_head *link, *next;
    list_for_each_safe(link, next, &rt->gc_obj_list) {
        JSGCObjectHeader *header = list_entry(link, JSGCObjectHeader, link);
        bool is_unshared = JS_GC_TYPE(header) == JS_GC_OBJ_TYPE_SHAPE && !((JSShape *)header)->is_hashed;
        if (!is_unshared) JS_REF_COUNT(header) = GRANARY_IMMORTAL;
        list_del(link);
        list_add_tail(link, &frozen);
    }
    for (int i = 0; i < rt->atom_size; i++) {
        if (!atom_is_free(rt->atom_array[i])) JS_REF_COUNT(rt->atom_array[i]) = GRANARY_IMMORTAL;
    }
}

// QuickJS extends an unshared shape in place, so each object would build all shapes on the way to its final one again.
// With a second reference they stay, and the next object finds them.
int granary_define(JSContext *ctx, JSValueConst target, JSAtom key, JSValue value) {
    JSObject *object = JS_VALUE_GET_OBJ(target);
    // A name to which only the caller refers is in no shape, which saves a cache miss in a large one.
    bool is_new = !__JS_AtomIsConst(key) && JS_REF_COUNT(ctx->rt->atom_array[key]) == 1;
    if (!is_new && find_own_property1(object, key)) {
        return JS_DefinePropertyValue(ctx, target, key, value, JS_PROP_C_W_E);
    }
    if (object->shape->prop_count == TABLE_PROPERTIES && js_shape_prepare_update(ctx, object, NULL)) {
        return JS_FreeValue(ctx, value), -1;
    }
    JSShape *shape = object->shape;
    bool is_cacheable = shape->is_hashed && JS_REF_COUNT(shape) == 1 && shape->prop_count < CACHED_PROPERTIES;
    if (cache.definitions < UNCACHED_DEFINITIONS) cache.definitions++;
    else if (is_cacheable && cache.count < CACHED_SHAPES) cache.shapes[cache.count++] = js_dup_shape(shape);
    JSProperty *property = add_property(ctx, object, key, JS_PROP_C_W_E);
    if (!property) return JS_FreeValue(ctx, value), -1;
    property->u.value = value;
    return true;
}

uint32_t granary_key_count(JSValueConst object) { return JS_VALUE_GET_OBJ(object)->shape->prop_count; }

bool granary_has_index(JSValueConst object) {
    JSShape *shape = JS_VALUE_GET_OBJ(object)->shape;
    JSAtom bits = 0;
    for (uint32_t i = 0; i < shape->prop_count; i++) bits |= get_shape_prop(shape)[i].atom;
    return __JS_AtomIsTaggedInt(bits);
}

Member granary_member(JSValueConst value, uint32_t position) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    JSShapeProperty *property = get_shape_prop(object->shape) + position;
    bool is_data = position < object->shape->prop_count && !(property->flags & JS_PROP_TMASK);
    return is_data ? (Member){property->atom, object->prop[position].u.value} : (Member){JS_ATOM_NULL, JS_UNDEFINED};
}

JSValueConst granary_own(JSValueConst object, JSAtom key) {
    JSProperty *slot;
    JSShapeProperty *property = find_own_property(&slot, JS_VALUE_GET_OBJ(object), key);
    return property && !(property->flags & JS_PROP_TMASK) ? slot->u.value : JS_UNINITIALIZED;
}

void granary_release_shapes(JSRuntime *rt) {
    while (cache.count > 0) {
        js_free_shape(rt, cache.shapes[--cache.count]);
        cache.shapes[cache.count] = NULL;
    }
    cache.definitions = 0;
}

// Calls a method with one argument, if the value has that method. Returns -1 after an exception.
static int notify(JSContext *ctx, JSValueConst value, const char *name, JSValueConst argument) {
    JSValue method = JS_GetPropertyStr(ctx, value, name);
    JSValue result = JS_IsFunction(ctx, method) ? JS_Call(ctx, method, value, 1, &argument) : js_dup(method);
    JS_FreeValue(ctx, method);
    JS_FreeValue(ctx, result);
    return JS_IsException(result) ? -1 : 0;
}

int granary_copied(JSContext *ctx, JSValueConst original, JSValueConst copy) {
    return granary_key_count(original) == 0 ? 0 : notify(ctx, original, "granary.onCopy", copy);
}

static const char PLACEHOLDER_START[] = "granary-secret.", PLACEHOLDER_END[] = ".placeholder";

static int report_read(JSContext *ctx, JSValueConst string, uint32_t index) {
    return notify(ctx, string, "granary.onRead", js_int32(index));
}

// Puts a placeholder together again that `split` or an iterator has taken apart.
static int read_single(JSContext *ctx, int code) {
    static char text[256];
    static size_t length;
    size_t start = sizeof PLACEHOLDER_START - 1, end = sizeof PLACEHOLDER_END - 1;
    bool continues = length < start ? code == PLACEHOLDER_START[length] : code <= 'z' && length < sizeof text;
    if (!continues) {
        // Most codes get here, and must not dirty a page.
        if (length > 0) length = 0;
        if (code != PLACEHOLDER_START[0]) return 0;
    }
    text[length++] = code;
    if (length < start + end || memcmp(text + length - end, PLACEHOLDER_END, end) != 0) return 0;
    JSValue string = JS_NewStringLen(ctx, text, length);
    uint32_t index = length;
    length = 0;
    int result = JS_IsException(string) ? -1 : report_read(ctx, string, index);
    JS_FreeValue(ctx, string);
    return result;
}

int granary_read_code(JSContext *ctx, JSValueConst string, uint32_t index) {
    JSString *text = JS_VALUE_GET_STRING(string);
    if (text->len == 1) return read_single(ctx, string_get(text, 0));
    for (const char *rest = PLACEHOLDER_END; *rest; rest++, index++) {
        if (index == text->len || string_get(text, index) != *rest) return 0;
    }
    return report_read(ctx, string, index);
}

size_t granary_allocated(JSRuntime *rt) { return rt->malloc_state.malloc_size; }

bool granary_is_freeing(JSRuntime *rt) { return rt->gc_phase != JS_GC_PHASE_NONE; }

JSValue granary_new_string(JSContext *ctx, Units *units) {
    if (units->length > JS_STRING_LEN_MAX) return JS_ThrowRangeError(ctx, "invalid string length");
    if (units->length == 0) return js_empty_string(ctx->rt);
    JSString *string = js_alloc_string(ctx, units->length, units->is_wide);
    if (!string) return JS_EXCEPTION;
    units->at = strv(string);
    if (!units->is_wide) str8(string)[units->length] = 0;
    return JS_MKPTR(JS_TAG_STRING, string);
}

Units granary_units(JSValueConst flat) {
    JSString *string = JS_VALUE_GET_STRING(flat);
    return (Units){strv(string), string->len, string->is_wide_char};
}

JSValue granary_parse_bigint(JSContext *ctx, const char *digits) {
    return js_atof(ctx, digits, NULL, 10, ATOD_INT_ONLY | ATOD_TYPE_BIG_INT);
}

JSValue granary_field_initializer(JSValueConst constructor) {
    if (JS_GetClassID(constructor) != JS_CLASS_BYTECODE_FUNCTION) return JS_UNDEFINED;
    JSObject *function = JS_VALUE_GET_OBJ(constructor);
    JSFunctionBytecode *code = function->u.func.function_bytecode;
    // A `function` constructor has no fields, but may capture the variable of a class around it.
    if (code->has_prototype) return JS_UNDEFINED;
    for (int i = 0; i < code->closure_var_count; i++) {
        if (code->closure_var[i].var_name != JS_ATOM_class_fields_init) continue;
        JSValue initializer = *function->u.func.var_refs[i]->pvalue;
        return JS_IsObject(initializer) ? js_dup(initializer) : JS_UNDEFINED;
    }
    return JS_UNDEFINED;
}

// The brands of private methods have private keys too, but no `#` in their names.
static bool is_private_field(JSRuntime *rt, JSAtom atom) {
    if (atom == JS_ATOM_NULL || __JS_AtomIsTaggedInt(atom)) return false;
    JSString *name = rt->atom_array[atom];
    bool is_private = name->atom_type == JS_ATOM_TYPE_SYMBOL && name->hash == JS_ATOM_HASH_PRIVATE;
    return is_private && name->len > 0 && string_get(name, 0) == '#';
}

#include "cycles.c"
#include "jobs.c"
#include "objects.c"
