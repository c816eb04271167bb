// The functions of jobs.h. Part of internals.c, because they need QuickJS's job queue.

int64_t granary_owner;
bool granary_mark;
uint8_t granary_in_foreign_code;
bool granary_in_method;

// A function's `creator` has a task's number, above the flags of `granary_in_foreign_code` at its creation. All methods that
// are not tasks count as one creator.
enum { FLAG_BITS = 2, METHOD = (1 << 30) - 1 };

// An object has room for only 15 bits of its creator: after its flags, and in a field that only QuickJS's pools use.
_Static_assert(JS_ARENA_LARGE_BLOCKS_ONLY, "an object's creator uses a field of the pools");

static uint32_t current_creator(void) {
    uint32_t task = granary_owner >> 1 & METHOD;
    return !task && granary_in_method ? METHOD : task;
}

uint32_t granary_creator(void) { return current_creator() << FLAG_BITS | granary_in_foreign_code; }

int granary_origin(JSValueConst function) {
    while (JS_GetClassID(function) == JS_CLASS_BOUND_FUNCTION) function = JS_VALUE_GET_OBJ(function)->u.bound_function->func_obj;
    if (!js_class_has_bytecode(JS_GetClassID(function))) return GRANARY_NATIVE;
    return JS_VALUE_GET_OBJ(function)->u.func.function_bytecode->origin;
}

void granary_set_origins(JSContext *ctx, JSValueConst lines) {
    JSObject *origins = JS_VALUE_GET_OBJ(lines);
    struct list_head *link;
    list_for_each(link, &ctx->rt->gc_obj_list) {
        JSGCObjectHeader *header = list_entry(link, JSGCObjectHeader, link);
        if (JS_GC_TYPE(header) != JS_GC_OBJ_TYPE_FUNCTION_BYTECODE) continue;
        JSFunctionBytecode *code = (JSFunctionBytecode *)header;
        JSValue *pairs = origins->u.array.u.values;
        // QuickJS counts lines from one.
        for (uint32_t i = 0; i < origins->u.array.count && JS_VALUE_GET_INT(pairs[i]) < code->line_num; i += 2) {
            code->origin = JS_VALUE_GET_INT(pairs[i + 1]);
        }
    }
}

static bool is_of_other_task(JSValueConst value) {
    if (!JS_IsObject(value)) return false;
    JSObject *object = JS_VALUE_GET_OBJ(value);
    uint16_t creator = object->creator_high << 8 | js_rc(object)->block_size_idx;
    return creator && creator != (granary_owner >> 1 & 0x7fff);
}

uint8_t granary_enter(JSValueConst function, JSValueConst this_value) {
    uint32_t creator = JS_VALUE_GET_OBJ(function)->u.func.creator, task = creator >> FLAG_BITS;
    int origin = granary_origin(function);
    if (creator && task != current_creator()) {
        bool needs_binding = origin == GRANARY_PROJECT && task && task != METHOD;
        return granary_in_foreign_code | GRANARY_FOREIGN | (needs_binding ? GRANARY_UNBOUND : 0);
    }
    // The task's own callback serves that task, whoever calls it. A package's may be that of a queue, and serve any task.
    if (creator && origin == GRANARY_PROJECT) return creator & ((1 << FLAG_BITS) - 1);
    // A queue's entry may be an instance, whose method starts a top-level function as another task's job.
    bool is_foreign_method = origin == GRANARY_PACKAGE && granary_owner > 0 && is_of_other_task(this_value);
    return granary_in_foreign_code | (is_foreign_method ? GRANARY_FOREIGN : 0);
}

// The jobs that wait for a step of their task, oldest first.
static struct list_head deferred = LIST_HEAD_INIT(deferred);

static JSJobEntry *job_at(struct list_head *link) { return list_entry(link, JSJobEntry, link); }

static int64_t task_of(struct list_head *link) { return job_at(link)->owner & ~1; }

static void defer(struct list_head *link) {
    list_del(link);
    list_add_tail(link, &deferred);
}

static JSValue promise_of(JSValueConst function) {
    JSClassID kind = JS_GetClassID(function);
    if (kind == JS_CLASS_ASYNC_FUNCTION_RESOLVE || kind == JS_CLASS_ASYNC_FUNCTION_REJECT) {
        return promise_of(JS_VALUE_GET_OBJ(function)->u.async_function_data->resolving_funcs[0]);
    }
    if (kind == JS_CLASS_C_FUNCTION_DATA) {
        JSCFunctionDataRecord *record = JS_VALUE_GET_OBJ(function)->u.c_function_data_record;
        return record->func == js_promise_all_resolve_element ? promise_of(record->data[3]) : JS_NULL;
    }
    if (kind != JS_CLASS_PROMISE_RESOLVE_FUNCTION) return JS_NULL;
    return JS_VALUE_GET_OBJ(function)->u.promise_function_data->promise;
}

// The promise that a reaction will settle, or null.
static JSValue settled_by(JSValueConst handler, JSValueConst resolve) {
    JSValue promise = promise_of(handler);
    return JS_IsNull(promise) ? promise_of(resolve) : promise;
}

// For the reaction of an asynchronous generator's `await`, the promise of the `next` that it is working on. Otherwise null.
static JSValue yielded_by(JSValueConst handler) {
    if (JS_GetClassID(handler) != JS_CLASS_C_FUNCTION_DATA) return JS_NULL;
    JSCFunctionDataRecord *record = JS_VALUE_GET_OBJ(handler)->u.c_function_data_record;
    if (record->func != js_async_generator_resolve_function) return JS_NULL;
    JSAsyncGeneratorData *generator = JS_GetOpaque(record->data[0], JS_CLASS_ASYNC_GENERATOR);
    if (list_empty(&generator->queue)) return JS_NULL;
    return list_entry(generator->queue.next, JSAsyncGeneratorRequest, link)->promise;
}

enum { JOB_OTHER, JOB_RELAY, JOB_CALLBACK, JOB_CALLBACK_FOR_BOTH };

static int kind_of_reaction(JSJobEntry *job) {
    JSClassID kind = JS_GetClassID(job->argv[2]);
    if (JS_IsUndefined(job->argv[2]) || kind == JS_CLASS_PROMISE_RESOLVE_FUNCTION || kind == JS_CLASS_PROMISE_REJECT_FUNCTION) {
        return JOB_RELAY;
    }
    if (!js_class_has_bytecode(kind) && kind != JS_CLASS_BOUND_FUNCTION) return JOB_OTHER;
    return job->is_for_both ? JOB_CALLBACK_FOR_BOTH : JOB_CALLBACK;
}

// False after an exception.
static bool announce(JSContext *ctx, JSJobEntry *job, JSValueConst watcher) {
    JSValueConst args[] = {JS_NULL, JS_UNDEFINED, JS_FALSE, js_int32(JOB_OTHER), JS_UNDEFINED, JS_NULL};
    if (job->job_func == promise_reaction_job) {
        args[0] = settled_by(job->argv[2], job->argv[0]);
        if (JS_IsNull(args[0])) args[0] = yielded_by(job->argv[2]);
        args[1] = job->argv[4];
        args[2] = job->argv[3];
        args[3] = js_int32(kind_of_reaction(job));
        args[4] = job->argv[2];
        args[5] = promise_of(job->argv[0]);
    }
    JSValue returned = JS_Call(ctx, watcher, JS_UNDEFINED, countof(args), args);
    JS_FreeValue(ctx, returned);
    return !JS_IsException(returned);
}

bool granary_run_jobs(JSContext *ctx, JSValueConst watcher) {
    struct list_head *queue = &ctx->rt->job_list, *link, *previous;
    int64_t owner = granary_owner, task = owner & ~1;
    uint8_t was_foreign = granary_in_foreign_code;
    if (task) {
        list_for_each_prev_safe(link, previous, &deferred) {
            if (task_of(link) != task) continue;
            list_del(link);
            list_add(link, queue);
        }
    }
    while ((link = queue->next) != queue) {
        if (task_of(link) && task_of(link) != task) {
            defer(link);
            continue;
        }
        JSContext *of_job;
        granary_owner = job_at(link)->owner;
        granary_mark = job_at(link)->is_marked;
        granary_in_foreign_code = job_at(link)->is_foreign;
        bool is_announced = JS_IsUndefined(watcher) || announce(ctx, job_at(link), watcher);
        bool has_run = is_announced && JS_ExecutePendingJob(ctx->rt, &of_job) >= 0;
        granary_owner = owner;
        granary_mark = false;
        granary_in_foreign_code = was_foreign;
        if (!has_run) return false;
    }
    return true;
}

static void defer_owned_jobs(JSRuntime *rt) {
    struct list_head *link, *next;
    list_for_each_safe(link, next, &rt->job_list) {
        if (task_of(link)) defer(link);
    }
}

JSValue granary_job_owners(JSContext *ctx) {
    defer_owned_jobs(ctx->rt);
    JSValue owners = JS_NewArray(ctx);
    uint32_t count = 0;
    struct list_head *link;
    list_for_each(link, &deferred) JS_SetPropertyUint32(ctx, owners, count++, JS_NewInt64(ctx, task_of(link)));
    return owners;
}

// The function that a job will call or resume, if any.
static JSValueConst function_of(JSJobEntry *job) {
    if (job->job_func == js_promise_resolve_thenable_job) {
        // The `then` of the SDK's promises is as good as the native one. A queue calls it to await another task's job.
        return granary_origin(job->argv[2]) == GRANARY_SDK ? JS_UNDEFINED : job->argv[2];
    }
    if (job->job_func != promise_reaction_job) return job->argc > 0 ? job->argv[0] : JS_UNDEFINED;
    JSValueConst handler = job->argv[2];
    JSClassID kind = JS_GetClassID(handler);
    if (kind == JS_CLASS_ASYNC_FUNCTION_RESOLVE || kind == JS_CLASS_ASYNC_FUNCTION_REJECT) {
        return JS_VALUE_GET_OBJ(handler)->u.async_function_data->func_state.frame.cur_func;
    }
    if (kind != JS_CLASS_C_FUNCTION_DATA) return handler;
    JSCFunctionDataRecord *record = JS_VALUE_GET_OBJ(handler)->u.c_function_data_record;
    if (record->func == js_promise_then_finally_func) return record->data[1];
    if (record->func != js_async_generator_resolve_function) return handler;
    JSAsyncGeneratorData *generator = JS_GetOpaque(record->data[0], JS_CLASS_ASYNC_GENERATOR);
    bool has_frame = generator->state != JS_ASYNC_GENERATOR_STATE_COMPLETED && generator->state != JS_ASYNC_GENERATOR_STATE_AWAITING_RETURN;
    return has_frame ? generator->func_state.frame.cur_func : handler;
}

// Whether a job runs code that tasks may share: that of a package, or of another task.
static bool is_shared(JSJobEntry *job) {
    int origin = granary_origin(function_of(job));
    return origin == GRANARY_PACKAGE || (origin != GRANARY_NATIVE && job->is_foreign & GRANARY_UNBOUND);
}

// Another task may await what this job would have settled, and must not wait forever.
static JSValue abandon(JSContext *ctx, JSJobEntry *job, JSValueConst reason) {
    if (job->job_func == js_promise_resolve_thenable_job) fulfill_or_reject_promise(ctx, job->argv[0], reason, true);
    if (job->job_func != promise_reaction_job) return JS_UNDEFINED;
    JSValueConst reject = job->argv[1], handler = job->argv[2];
    JSClassID kind = JS_GetClassID(handler);
    if (kind == JS_CLASS_ASYNC_FUNCTION_RESOLVE || kind == JS_CLASS_ASYNC_FUNCTION_REJECT) {
        reject = JS_VALUE_GET_OBJ(handler)->u.async_function_data->resolving_funcs[1];
    }
    fulfill_or_reject_promise(ctx, yielded_by(handler), reason, true);
    return JS_IsUndefined(reject) ? JS_UNDEFINED : JS_Call(ctx, reject, JS_UNDEFINED, 1, &reason);
}

static JSJobEntry *take_job(JSRuntime *rt, int64_t task, bool takes_shared) {
    defer_owned_jobs(rt);
    struct list_head *link;
    list_for_each(link, &deferred) {
        if (task_of(link) != task || (!takes_shared && is_shared(job_at(link)))) continue;
        list_del(link);
        return job_at(link);
    }
    return NULL;
}

bool granary_drop_jobs(JSContext *ctx, int64_t task, JSValueConst reason, bool runs_shared) {
    int64_t owner = granary_owner;
    uint8_t was_foreign = granary_in_foreign_code;
    JSValue returned = JS_UNDEFINED;
    for (JSJobEntry *job; !JS_IsException(returned) && (job = take_job(ctx->rt, task, runs_shared));) {
        granary_owner = job->owner;
        granary_in_foreign_code = job->is_foreign;
        // A native function, such as a `resolve`, only passes a result on.
        bool runs = is_shared(job) || granary_origin(function_of(job)) == GRANARY_NATIVE;
        returned = runs ? job->job_func(ctx, job->argc, vc(job->argv)) : abandon(ctx, job, reason);
        JS_FreeValue(ctx, returned);
        for (int i = 0; i < job->argc; i++) JS_FreeValue(ctx, job->argv[i]);
        js_free(ctx, job);
    }
    granary_owner = owner;
    granary_in_foreign_code = was_foreign;
    return !JS_IsException(returned);
}

JSValue granary_dependents(JSContext *ctx, JSValueConst promise, bool with_catches) {
    JSValue dependents = JS_NewArray(ctx);
    JSPromiseData *data = JS_GetOpaque(promise, JS_CLASS_PROMISE);
    if (!data || JS_IsException(dependents)) return dependents;
    struct list_head *link;
    uint32_t count = 0;
    list_for_each(link, &data->promise_reactions[0]) {
        JSPromiseReactionData *reaction = list_entry(link, JSPromiseReactionData, link);
        JSValue next = settled_by(reaction->handler, reaction->resolving_funcs[0]);
        if (JS_IsNull(next) && with_catches) next = yielded_by(reaction->handler);
        JSPromiseData *derived = JS_GetOpaque(next, JS_CLASS_PROMISE);
        bool is_last = derived && list_empty(&derived->promise_reactions[0]);
        if (!with_catches && is_last && JS_IsUndefined(reaction->handler)) continue;
        JS_SetPropertyUint32(ctx, dependents, count++, js_dup(next));
    }
    return dependents;
}

typedef struct {
    JSContext *ctx;
    JSValue array;
    uint32_t count;
} Places;

static void add_place(Places *places, JSValueConst function, const uint8_t *pc) {
    if (!js_class_has_bytecode(JS_GetClassID(function))) return;
    JSFunctionBytecode *code = JS_VALUE_GET_OBJ(function)->u.func.function_bytecode;
    int64_t offset = pc ? min_int(pc - code->byte_code_buf, (1 << 20) - 1) : 0;
    JS_SetPropertyUint32(places->ctx, places->array, places->count++, js_int64((int64_t)(uintptr_t)code << 20 | offset));
}

static void add_frame(Places *places, JSAsyncFunctionState *state) { add_place(places, state->frame.cur_func, state->frame.cur_pc); }

static void add_callback(Places *places, JSValueConst callback) {
    while (JS_GetClassID(callback) == JS_CLASS_BOUND_FUNCTION) callback = JS_VALUE_GET_OBJ(callback)->u.bound_function->func_obj;
    if (!js_class_has_bytecode(JS_GetClassID(callback))) return;
    add_place(places, callback, NULL);
    // Compilers turn an async function into a generator and callbacks that resume it.
    JSObject *function = JS_VALUE_GET_OBJ(callback);
    for (int i = 0; function->u.func.var_refs && i < function->u.func.function_bytecode->closure_var_count; i++) {
        JSVarRef *variable = function->u.func.var_refs[i];
        JSGeneratorData *generator = variable ? JS_GetOpaque(*variable->pvalue, JS_CLASS_GENERATOR) : NULL;
        if (generator && generator->state == JS_GENERATOR_STATE_SUSPENDED_YIELD) add_frame(places, &generator->func_state);
    }
}

static void add_handler(Places *places, JSValueConst handler) {
    JSClassID kind = JS_GetClassID(handler);
    if (kind == JS_CLASS_ASYNC_FUNCTION_RESOLVE) {
        JSAsyncFunctionData *suspended = JS_VALUE_GET_OBJ(handler)->u.async_function_data;
        if (suspended->is_active) add_frame(places, &suspended->func_state);
    } else if (kind == JS_CLASS_C_FUNCTION_DATA) {
        JSCFunctionDataRecord *record = JS_VALUE_GET_OBJ(handler)->u.c_function_data_record;
        if (record->func == js_promise_all_resolve_element) JS_SetPropertyUint32(places->ctx, places->array, places->count++, js_int32(0));
        if (record->func == js_promise_then_finally_func) add_callback(places, record->data[1]);
        if (JS_IsNull(yielded_by(handler))) return;
        JSAsyncGeneratorData *generator = JS_GetOpaque(record->data[0], JS_CLASS_ASYNC_GENERATOR);
        if (generator->state != JS_ASYNC_GENERATOR_STATE_COMPLETED && generator->state != JS_ASYNC_GENERATOR_STATE_AWAITING_RETURN) {
            add_frame(places, &generator->func_state);
        }
    } else {
        add_callback(places, handler);
    }
}

JSValue granary_continuations(JSContext *ctx, JSValueConst promise) {
    Places places = {ctx, JS_NewArray(ctx)};
    JSPromiseData *data = JS_IsException(places.array) ? NULL : JS_GetOpaque(promise, JS_CLASS_PROMISE);
    for (int is_error = 0; data && is_error < 2; is_error++) {
        struct list_head *link;
        list_for_each(link, &data->promise_reactions[is_error]) {
            add_handler(&places, list_entry(link, JSPromiseReactionData, link)->handler);
        }
    }
    return places.array;
}
