// `granary_resolvers` of jobs.h: a breadth-first search of the heap. Part of internals.c, because it needs QuickJS's types.

// A search visits this many objects, this many members at each end of a collection, and returns this many promises.
enum { SEARCHED_OBJECTS = 2048, SEARCHED_MEMBERS = 128, FOUND_PROMISES = 64 };

// It lives on the stack and changes no reference count, so that a search leaves the grain's pages as they are.
typedef struct {
    JSGCObjectHeader *seen[2 * SEARCHED_OBJECTS], *queue[SEARCHED_OBJECTS];
    // How many objects other than functions lie between a root and each entry of the queue.
    uint16_t hops[SEARCHED_OBJECTS], next_hops;
    uint32_t count;
    bool is_local;
} Search;

// QuickJS's callback for an object's children has no parameter for this.
static Search *search;

static JSGCObjectHeader **slot_of(JSGCObjectHeader *object) {
    for (uint32_t i = (uintptr_t)object * 0x9E3779B9u >> 20;; i++) {
        JSGCObjectHeader **slot = &search->seen[i % (2 * SEARCHED_OBJECTS)];
        if (!*slot || *slot == object) return slot;
    }
}

static void enqueue(JSGCObjectHeader *object) {
    JSGCObjectHeader **slot = slot_of(object);
    if (*slot || search->count == SEARCHED_OBJECTS) return;
    search->hops[search->count] = search->next_hops;
    *slot = search->queue[search->count++] = object;
}

static void visit(JSRuntime *rt, JSGCObjectHeader *child) {
    if (search->is_local && granary_is_sealed(js_rc(child))) return;
    int type = JS_GC_TYPE(child);
    // The collector would go on to the whole frame of a captured variable.
    if (type == JS_GC_OBJ_TYPE_VAR_REF) JS_MarkValue(rt, *((JSVarRef *)child)->pvalue, visit);
    // Holding a promise does not settle it.
    bool is_object = type == JS_GC_OBJ_TYPE_JS_OBJECT && ((JSObject *)child)->class_id != JS_CLASS_PROMISE;
    if (is_object || type == JS_GC_OBJ_TYPE_ASYNC_FUNCTION) enqueue(child);
}

// Leaves out methods and `prototype`, through which every class would lead to most of a package's code.
static void visit_function(JSRuntime *rt, JSObject *function) {
    for (int i = 0; function->u.func.var_refs && i < function->u.func.function_bytecode->closure_var_count; i++) {
        JSVarRef *variable = function->u.func.var_refs[i];
        if (!variable || (search->is_local && granary_is_sealed(js_rc(variable)))) continue;
        JS_MarkValue(rt, *variable->pvalue, visit);
    }
    for (uint32_t i = 0; i < function->shape->prop_count && i < SEARCHED_MEMBERS; i++) {
        Member member = granary_member(JS_MKPTR(JS_TAG_OBJECT, function), i);
        if (member.key != JS_ATOM_prototype) JS_MarkValue(rt, member.value, visit);
    }
}

// A queue's next job is at one of its ends, and the rest of a large collection is probably data.
static void visit_ends(JSRuntime *rt, JSObject *object) {
    if (object->class_id == JS_CLASS_ARRAY) {
        for (uint32_t i = 0; i < SEARCHED_MEMBERS; i++) {
            JS_MarkValue(rt, object->u.array.u.values[i], visit);
            JS_MarkValue(rt, object->u.array.u.values[object->u.array.count - 1 - i], visit);
        }
        return;
    }
    struct list_head *ends[] = {&object->u.map_state->records, &object->u.map_state->records};
    for (uint32_t i = 0; i < 2 * SEARCHED_MEMBERS; i++) {
        ends[i % 2] = i % 2 ? ends[1]->prev : ends[0]->next;
        JSMapRecord *record = list_entry(ends[i % 2], JSMapRecord, link);
        if (record->empty) continue;
        JS_MarkValue(rt, record->key, visit);
        JS_MarkValue(rt, record->value, visit);
    }
}

static void visit_children(JSRuntime *rt, JSObject *object) {
    JSClassID kind = object->class_id;
    uint32_t members = kind == JS_CLASS_ARRAY && object->fast_array ? object->u.array.count : 0;
    if ((kind == JS_CLASS_MAP || kind == JS_CLASS_SET) && object->u.map_state) members = object->u.map_state->record_count;
    if (js_class_has_bytecode(kind)) visit_function(rt, object);
    else if (members > 2 * SEARCHED_MEMBERS) visit_ends(rt, object);
    else if (object->shape->prop_count <= 2 * SEARCHED_MEMBERS) mark_children(rt, &object->header, visit);
}

static bool is_code(JSContext *ctx, JSObject *object) {
    JSClassID kind = object->class_id;
    bool is_suspended = kind == JS_CLASS_PROMISE || kind == JS_CLASS_GENERATOR || kind == JS_CLASS_ASYNC_GENERATOR;
    return is_suspended || JS_IsFunction(ctx, JS_MKPTR(JS_TAG_OBJECT, object));
}

static bool is_barrier(JSObject *object, JSObject *barriers) {
    for (uint32_t i = 0; i < barriers->u.array.count; i++) {
        JSObject *barrier = JS_VALUE_GET_OBJ(barriers->u.array.u.values[i]);
        if (object == barrier || object->shape->proto == barrier) return true;
    }
    return false;
}

static void enqueue_roots(JSRuntime *rt, JSValueConst roots) {
    if (JS_IsNull(roots)) {
        for (JSStackFrame *frame = rt->current_stack_frame; frame; frame = frame->prev_frame) {
            JS_MarkValue(rt, frame->cur_func, visit);
            // An async function's frame also has its `this`. A native function's leaves the field uninitialized.
            if (js_class_has_bytecode(JS_GetClassID(frame->cur_func)) && frame->cur_gc_obj) visit(rt, frame->cur_gc_obj);
        }
        return;
    }
    JSObject *list = JS_VALUE_GET_OBJ(roots);
    for (uint32_t i = 0; i < list->u.array.count; i++) enqueue(JS_VALUE_GET_PTR(list->u.array.u.values[i]));
}

JSValue granary_resolvers(JSContext *ctx, JSValueConst roots, JSValueConst barriers, uint32_t hops, bool is_local) {
    Search state = {.is_local = is_local};
    search = &state;
    enqueue_roots(ctx->rt, roots);
    struct {
        JSValue promise;
        int64_t creator;
    } found[FOUND_PROMISES];
    uint32_t count = 0;
    for (uint32_t i = 0; i < state.count && count < FOUND_PROMISES; i++) {
        JSObject *object = (JSObject *)state.queue[i];
        state.next_hops = state.hops[i];
        if (JS_GC_TYPE(state.queue[i]) == JS_GC_OBJ_TYPE_ASYNC_FUNCTION) {
            // Its own promise is among the dependents of what it awaits.
            JSAsyncFunctionData *function = (JSAsyncFunctionData *)object;
            if (function->is_active) async_func_mark(ctx->rt, &function->func_state, visit);
        } else if (object->class_id == JS_CLASS_PROMISE_RESOLVE_FUNCTION ||
                   object->class_id == JS_CLASS_PROMISE_REJECT_FUNCTION) {
            JSPromiseFunctionData *data = object->u.promise_function_data;
            if (data->presolved->already_resolved) continue;
            found[count].promise = js_dup(data->promise);
            found[count++].creator = data->presolved->creator & ~1;
        } else if (!is_barrier(object, JS_VALUE_GET_OBJ(barriers))) {
            state.next_hops += !is_code(ctx, object);
            if (state.next_hops <= hops) visit_children(ctx->rt, object);
        }
    }
    search = NULL;
    // Only now, since an allocation may collect garbage.
    JSValue pairs = JS_NewArray(ctx);
    for (uint32_t i = 0; i < count; i++) {
        JS_SetPropertyUint32(ctx, pairs, 2 * i, found[i].promise);
        JS_SetPropertyUint32(ctx, pairs, 2 * i + 1, JS_NewInt64(ctx, found[i].creator));
    }
    return pairs;
}
