// The owners of promise jobs. A reaction belongs to whoever registered it, and any other job to whoever queued it.
#pragma once

#include "quickjs.h"

// The owner of the code that is running: zero, or a task's even number. The lowest bit is a flag that jobs inherit.
extern int64_t granary_owner;

// A flag of the running code that every job inherits from whoever queued it, so it follows causes rather than owners.
extern bool granary_mark;

// Flags of the running code, which its callees and its reactions inherit as they do the owner.
enum {
    // Another task or a method has created a function on the way to it, so nothing says which user it serves.
    GRANARY_FOREIGN = 1,
    // That function is the project's own and another task's, so it may be a queued job that lacks `ctx.bind`.
    GRANARY_UNBOUND = 2,
};
extern uint8_t granary_in_foreign_code;

// A method that is not a task is running. The functions that it creates are foreign to every task.
extern bool granary_in_method;

// Where a function's source is from. What `eval` has compiled counts as the project's.
enum { GRANARY_PROJECT, GRANARY_SDK, GRANARY_PACKAGE, GRANARY_NATIVE };

// That of a bound function is its target's.
int granary_origin(JSValueConst function);

// Takes an array with the first line and the origin of each part of the bundle, in turn. Lines count from zero.
void granary_set_origins(JSContext *ctx, JSValueConst lines);

// Runs the jobs of the current owner and those without one, and sets the others aside. False after an exception.
// It calls a `watcher` before each job, as `JobWatcher` in src/runtime/host.ts describes.
bool granary_run_jobs(JSContext *ctx, JSValueConst watcher);

// An array with the task of each queued job that has one.
JSValue granary_job_owners(JSContext *ctx);

// Removes a killed task's jobs without running its code, and rejects the promises that they would have settled. The jobs of
// packages and of other tasks' functions may be those of a shared queue, so they stay queued, or run if it `runs_shared`.
// False after an exception.
bool granary_drop_jobs(JSContext *ctx, int64_t task, JSValueConst reason, bool runs_shared);

// An array with the promises that the reactions to a pending promise will settle. It has null where that is unknown.
// A `catch` at the end of a chain does nothing with the value, and counts only `with_catches`. So does a generator,
// whose later calls of `next` may still want the value.
JSValue granary_dependents(JSContext *ctx, JSValueConst promise, bool with_catches);

// An array with a number for each place in the script at which a pending promise continues: an `await`, or a callback.
// The lowest 20 bits are the offset in a function's code, and the others identify that code. Zero is `Promise.all` or the like.
JSValue granary_continuations(JSContext *ctx, JSValueConst promise);
