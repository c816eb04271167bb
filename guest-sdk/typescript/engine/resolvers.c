// The searches of jobs.h for who can settle a promise. Part of internals.c, because they need QuickJS's types.

// A search visits this many objects, this many members at each end of a collection, and returns this many promises.
enum { SEARCHED_OBJECTS = 2048, SEARCHED_MEMBERS = 128, FOUND_PROMISES = 64, POSTPONED_FUNCTIONS = 128 };

typedef struct {
    JSGCObjectHeader *object;
    // How many objects other than functions lie between a root and this one.
    uint16_t hops;
    // The tag of the object that holds this one, if that also holds a function, as a queue's entry does.
    uint16_t entry_tag;
} Visit;

// It is breadth first. It lives on the stack and changes no reference count, so it leaves the grain's pages as they are.
typedef struct {
    JSGCObjectHeader *seen[2 * SEARCHED_OBJECTS];
    Visit queue[SEARCHED_OBJECTS], next;
    // Top-level functions come last. They lead to most of the script, and would crowd out a queue's own objects.
    Visit postponed[POSTPONED_FUNCTIONS];
    uint32_t count, postponed_count;
    bool is_local;
} Search;

_Static_assert(JS_ARENA_LARGE_BLOCKS_ONLY, "a tag uses a field of the pools");

static uint16_t tag_of_owner(int64_t owner) { return owner >> 1 & 0x7fff; }

static uint16_t tag_of(JSObject *object) { return object->creator_high << 8 | js_rc(object)->block_size_idx; }

static void clear_tag(JSObject *object) { js_rc(object)->block_size_idx = object->creator_high = 0; }

static bool is_script_function(JSValueConst value) { return js_class_has_bytecode(JS_GetClassID(value)); }

// QuickJS's callback for an object's children has no parameter for this.
static Search *search;

static JSGCObjectHeader **slot_of(JSGCObjectHeader *object) {
    for (uint32_t i = (uintptr_t)object * 0x9E3779B9u >> 20;; i++) {
        JSGCObjectHeader **slot = &search->seen[i % (2 * SEARCHED_OBJECTS)];
        if (!*slot || *slot == object) return slot;
    }
}

static void enqueue(JSGCObjectHeader *object, bool is_postponed) {
    JSGCObjectHeader **slot = slot_of(object);
    if (*slot || search->count == SEARCHED_OBJECTS || (is_postponed && search->postponed_count == POSTPONED_FUNCTIONS)) return;
    *slot = search->next.object = object;
    if (is_postponed) search->postponed[search->postponed_count++] = search->next;
    else search->queue[search->count++] = search->next;
}

static void visit(JSRuntime *rt, JSGCObjectHeader *child) {
    if (search->is_local && granary_is_sealed(js_rc(child))) return;
    int type = JS_GC_TYPE(child);
    // The collector would go on to the whole frame of a captured variable.
    if (type == JS_GC_OBJ_TYPE_VAR_REF) JS_MarkValue(rt, *((JSVarRef *)child)->pvalue, visit);
    // Holding a promise does not settle it, and built-in functions lead only to each other.
    JSClassID kind = type == JS_GC_OBJ_TYPE_JS_OBJECT ? ((JSObject *)child)->class_id : 0;
    bool is_object = kind && kind != JS_CLASS_PROMISE && kind != JS_CLASS_C_FUNCTION;
    bool is_function = is_object && is_script_function(JS_MKPTR(JS_TAG_OBJECT, child));
    if (is_object || type == JS_GC_OBJ_TYPE_ASYNC_FUNCTION) enqueue(child, is_function && granary_is_sealed(js_rc(child)));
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

static bool holds_function(JSObject *object) {
    for (uint32_t i = 0; i < object->shape->prop_count && i < SEARCHED_MEMBERS; i++) {
        if (is_script_function(granary_member(JS_MKPTR(JS_TAG_OBJECT, object), i).value)) return true;
    }
    return false;
}

// Null unless the frame is that of an async function. It must not be a native function's, which sets few of its fields.
static JSAsyncFunctionData *async_function_of(JSStackFrame *frame) {
    JSGCObjectHeader *object = frame->cur_gc_obj;
    return object && JS_GC_TYPE(object) == JS_GC_OBJ_TYPE_ASYNC_FUNCTION ? (JSAsyncFunctionData *)object : NULL;
}

static void enqueue_roots(JSRuntime *rt, JSValueConst roots) {
    if (!JS_IsNull(roots)) {
        JSObject *list = JS_VALUE_GET_OBJ(roots);
        for (uint32_t i = 0; i < list->u.array.count; i++) enqueue(JS_VALUE_GET_PTR(list->u.array.u.values[i]), false);
        return;
    }
    if (running && running->job_func == promise_reaction_job) JS_MarkValue(rt, running->argv[0], visit);
    for (JSStackFrame *frame = rt->current_stack_frame; frame; frame = frame->prev_frame) {
        JS_MarkValue(rt, frame->cur_func, visit);
        if (!is_script_function(frame->cur_func)) continue;
        int variables = JS_VALUE_GET_OBJ(frame->cur_func)->u.func.function_bytecode->var_count;
        for (int i = 0; i < frame->arg_count; i++) JS_MarkValue(rt, frame->arg_buf[i], visit);
        for (int i = 0; i < variables; i++) JS_MarkValue(rt, frame->var_buf[i], visit);
        JSAsyncFunctionData *function = async_function_of(frame);
        if (!function) continue;
        visit(rt, &function->header);
        JS_MarkValue(rt, function->resolving_funcs[0], visit);
    }
}

JSValue granary_resolvers(JSContext *ctx, JSValueConst roots, JSValueConst barriers, uint32_t hops, bool is_local) {
    Search state = {.is_local = is_local};
    search = &state;
    enqueue_roots(ctx->rt, roots);
    JSValue found[FOUND_PROMISES][4];
    uint32_t count = 0, objects = 0;
    for (uint32_t next = 0, resumed = 0; count < FOUND_PROMISES && (next < state.count || resumed < state.postponed_count);) {
        Visit at = next < state.count ? state.queue[next++] : state.postponed[resumed++];
        JSObject *object = (JSObject *)at.object;
        state.next = (Visit){.hops = at.hops};
        if (JS_GC_TYPE(at.object) == JS_GC_OBJ_TYPE_ASYNC_FUNCTION) {
            // Its own promise is among the dependents of what it awaits.
            JSAsyncFunctionData *function = (JSAsyncFunctionData *)object;
            if (function->is_active) async_func_mark(ctx->rt, &function->func_state, visit);
        } else if (object->class_id == JS_CLASS_PROMISE_RESOLVE_FUNCTION ||
                   object->class_id == JS_CLASS_PROMISE_REJECT_FUNCTION) {
            JSPromiseFunctionData *data = object->u.promise_function_data;
            if (data->presolved->already_resolved) continue;
            JSValue *entry = found[count++];
            entry[0] = js_dup(data->promise);
            entry[1] = js_int64(data->presolved->creator & ~1);
            entry[2] = js_int32(at.hops);
            entry[3] = js_bool(at.entry_tag && at.entry_tag == tag_of_owner(data->presolved->creator));
        } else if (!is_barrier(object, JS_VALUE_GET_OBJ(barriers))) {
            bool is_data = !is_code(ctx, object);
            objects += is_data;
            state.next = (Visit){.hops = at.hops + is_data, .entry_tag = is_data && holds_function(object) ? tag_of(object) : 0};
            if (state.next.hops <= hops) visit_children(ctx->rt, object);
        }
    }
    search = NULL;
    // Only now, since an allocation may collect garbage.
    JSValue list = JS_NewArray(ctx);
    JS_SetPropertyUint32(ctx, list, 0, js_int32(objects + state.postponed_count));
    for (uint32_t i = 0; i < count; i++) JS_SetPropertyUint32(ctx, list, 1 + i, JS_NewArrayFrom(ctx, 4, found[i]));
    return list;
}

static bool is_function_of(JSValueConst function, int64_t task) {
    if (JS_GetClassID(function) == JS_CLASS_ASYNC_FUNCTION_RESOLVE) {
        JSAsyncFunctionData *suspended = JS_VALUE_GET_OBJ(function)->u.async_function_data;
        return suspended->is_active && is_function_of(suspended->func_state.frame.cur_func, task);
    }
    return tag_of_owner(task) && is_script_function(function) && tag_of(JS_VALUE_GET_OBJ(function)) == tag_of_owner(task);
}

bool granary_runs_code_of(JSContext *ctx, JSValueConst promise, int64_t task) {
    JSPromiseData *data = JS_GetOpaque(promise, JS_CLASS_PROMISE);
    if (data) {
        struct list_head *link;
        list_for_each(link, &data->promise_reactions[0]) {
            if (is_function_of(list_entry(link, JSPromiseReactionData, link)->handler, task)) return true;
        }
    }
    for (JSStackFrame *frame = data ? NULL : ctx->rt->current_stack_frame; frame; frame = frame->prev_frame) {
        if (is_function_of(frame->cur_func, task)) return true;
    }
    return false;
}

JSValue granary_owner_of_job;

bool granary_is_foreign(JSValueConst function) {
    JSObject *object = JS_VALUE_GET_OBJ(function);
    uint16_t tag = tag_of(object);
    if (!tag || !is_script_function(function)) return false;
    if (tag != tag_of_owner(granary_owner)) return true;
    // A function that its creator calls itself is not waiting in a queue. Other tasks may share it, as they do a client.
    clear_tag(object);
    return false;
}

bool granary_switch_owner(JSContext *ctx, JSValueConst function) {
    JSObject *object = JS_VALUE_GET_OBJ(function);
    JSValueConst args[] = {function, js_int32(tag_of(object))};
    JSValue result = JS_Call(ctx, granary_owner_of_job, JS_UNDEFINED, countof(args), args);
    int64_t owner;
    if (JS_ToInt64Free(ctx, &owner, result)) return false;
    if (owner) granary_owner = owner;
    // So that a function which tasks merely share costs only one search.
    else clear_tag(object);
    return true;
}
