// The functions of jobs.h. Part of internals.c, because they need QuickJS's job queue.

int64_t granary_owner;
bool granary_mark;
uint8_t granary_in_foreign_code;
bool granary_requires_binding, granary_in_method;

// A function that foreign code has created belongs to no known task, and all methods that are not tasks count as one creator.
// `SHARED` is a flag beside the creator.
static const uint32_t UNKNOWN_CREATOR = 0x7fffffff, METHOD = 0x7ffffffe, SHARED = 0x80000000;

static uint32_t current_creator(void) {
    uint32_t task = granary_owner >> 1 & UNKNOWN_CREATOR;
    return !task && granary_in_method ? METHOD : task;
}

uint32_t granary_creator(void) { return granary_in_foreign_code ? UNKNOWN_CREATOR : current_creator(); }

void granary_enter(JSValueConst function, bool is_job) {
    uint32_t *creator = &JS_VALUE_GET_OBJ(function)->u.func.creator;
    if ((*creator & ~SHARED) == current_creator()) {
        granary_in_foreign_code &= ~GRANARY_FOREIGN;
        // As in `granary_is_foreign`, what its creator calls itself is no job, and serves whoever calls it later.
        if (!granary_requires_binding && !is_job && !(*creator & SHARED)) *creator |= SHARED;
    } else if (!(*creator & SHARED)) {
        granary_in_foreign_code |= GRANARY_FOREIGN;
    }
}

// The jobs that wait for a step of their task, oldest first.
static struct list_head deferred = LIST_HEAD_INIT(deferred);

static JSJobEntry *running;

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
        running = job_at(link);
        bool has_run = is_announced && JS_ExecutePendingJob(ctx->rt, &of_job) >= 0;
        running = NULL;
        granary_owner = owner;
        granary_mark = false;
        granary_in_foreign_code = was_foreign;
        if (!has_run) return false;
    }
    return true;
}

JSValue granary_job_owners(JSContext *ctx) {
    struct list_head *link, *next;
    list_for_each_safe(link, next, &ctx->rt->job_list) {
        if (task_of(link)) defer(link);
    }
    JSValue owners = JS_NewArray(ctx);
    uint32_t count = 0;
    list_for_each(link, &deferred) JS_SetPropertyUint32(ctx, owners, count++, JS_NewInt64(ctx, task_of(link)));
    return owners;
}

// Another task may await what this job would have settled, and must not wait forever.
static JSValue abandon(JSContext *ctx, JSJobEntry *job, JSValueConst reason) {
    if (job->job_func == js_promise_resolve_thenable_job) fulfill_or_reject_promise(ctx, job->argv[0], reason, true);
    if (job->job_func != promise_reaction_job) return JS_UNDEFINED;
    JSValueConst reject = job->argv[1], handler = job->argv[2];
    JSClassID kind = JS_GetClassID(handler);
    if (kind_of_reaction(job) == JOB_RELAY) return promise_reaction_job(ctx, job->argc, vc(job->argv));
    if (kind == JS_CLASS_ASYNC_FUNCTION_RESOLVE || kind == JS_CLASS_ASYNC_FUNCTION_REJECT) {
        reject = JS_VALUE_GET_OBJ(handler)->u.async_function_data->resolving_funcs[1];
    }
    return JS_IsUndefined(reject) ? JS_UNDEFINED : JS_Call(ctx, reject, JS_UNDEFINED, 1, &reason);
}

void granary_drop_jobs(JSContext *ctx, int64_t task, JSValueConst reason) {
    int64_t owner = granary_owner;
    granary_owner = task;
    struct list_head *link, *next;
    list_for_each_safe(link, next, &deferred) {
        if (task_of(link) != task) continue;
        JSJobEntry *job = job_at(link);
        list_del(link);
        JSValue returned = abandon(ctx, job, reason);
        JS_FreeValue(ctx, JS_IsException(returned) ? JS_GetException(ctx) : returned);
        for (int i = 0; i < job->argc; i++) JS_FreeValue(ctx, job->argv[i]);
        js_free(ctx, job);
    }
    granary_owner = owner;
}

// `tail.then(job, job)`, or the `catch` of `tail.catch(() => {}).then(job)`.
static bool is_queue_link(JSPromiseReactionData *on_value, JSPromiseReactionData *on_error, JSPromiseData *derived) {
    if (!js_class_has_bytecode(JS_GetClassID(on_error->handler))) return false;
    if (on_value->is_for_both) return true;
    if (!JS_IsUndefined(on_value->handler) || !derived || list_empty(&derived->promise_reactions[0])) return false;
    JSPromiseReactionData *next = list_entry(derived->promise_reactions[0].next, JSPromiseReactionData, link);
    return next->owner && js_class_has_bytecode(JS_GetClassID(next->handler));
}

JSValue granary_dependents(JSContext *ctx, JSValueConst promise, bool with_catches, bool sharing_fate) {
    JSValue dependents = JS_NewArray(ctx);
    JSPromiseData *data = JS_GetOpaque(promise, JS_CLASS_PROMISE);
    if (!data || JS_IsException(dependents)) return dependents;
    // Each `then` adds one reaction to either list.
    struct list_head *link, *error_link = &data->promise_reactions[1];
    uint32_t count = 0;
    list_for_each(link, &data->promise_reactions[0]) {
        error_link = error_link->next;
        JSPromiseReactionData *reaction = list_entry(link, JSPromiseReactionData, link);
        JSValue next = settled_by(reaction->handler, reaction->resolving_funcs[0]);
        if (JS_IsNull(next) && with_catches) next = yielded_by(reaction->handler);
        JSPromiseData *derived = JS_GetOpaque(next, JS_CLASS_PROMISE);
        bool is_settled = derived && derived->promise_state != JS_PROMISE_PENDING;
        JSPromiseReactionData *on_error = list_entry(error_link, JSPromiseReactionData, link);
        if (sharing_fate && (is_settled || is_queue_link(reaction, on_error, derived))) continue;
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

void granary_reassign(JSValueConst promise, int64_t from, int64_t to) {
    JSPromiseData *data = JS_GetOpaque(promise, JS_CLASS_PROMISE);
    for (int is_error = 0; data && is_error < 2; is_error++) {
        struct list_head *link;
        list_for_each(link, &data->promise_reactions[is_error]) {
            JSPromiseReactionData *reaction = list_entry(link, JSPromiseReactionData, link);
            if ((reaction->owner & ~1) != (from & ~1)) continue;
            reaction->owner = to | (reaction->owner & 1);
            reaction->is_foreign = false;
        }
    }
}
