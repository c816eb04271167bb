// The owners of promise jobs. A reaction belongs to whoever registered it, and any other job to whoever queued it.
#pragma once

#include "quickjs.h"

// The owner of the code that is running: zero, or a task's even number. The lowest bit is a flag that jobs inherit.
extern int64_t granary_owner;

// A flag of the running code that every job inherits from whoever queued it, so it follows causes rather than owners.
extern bool granary_mark;

// Whether the running code is, or was called by, a function that another task than the owner has created, and for which the
// owner was not switched. Nothing says which user it serves. Reactions inherit this as they do the owner.
//
// `GRANARY_GUESSED` says that a search of the heap has switched the owner, which edition 3 does not trust with a user's identity.
enum { GRANARY_FOREIGN = 1, GRANARY_GUESSED = 2 };
extern uint8_t granary_in_foreign_code;

// Edition 3: a function stays foreign to other tasks after its creator has called it, since it may still be queued afterwards.
extern bool granary_requires_binding;

// Edition 3: a method that is not a task is running. The functions that it creates are foreign to every task.
extern bool granary_in_method;

// Runs the jobs of the current owner and those without one, and sets the others aside. False after an exception.
// It calls a `watcher` before each job, as `JobWatcher` in src/runtime/host.ts describes.
bool granary_run_jobs(JSContext *ctx, JSValueConst watcher);

// An array with the task of each queued job that has one.
JSValue granary_job_owners(JSContext *ctx);

// Removes a task's jobs without running its code, and rejects the promises that they would have settled.
void granary_drop_jobs(JSContext *ctx, int64_t task, JSValueConst reason);

// An array with the promises that the reactions to a pending promise will settle. It has null where that is unknown.
// A `catch` at the end of a chain does nothing with the value, and counts only `with_catches`. So does a generator,
// whose later calls of `next` may still want the value.
// `sharing_fate` omits those that are settled, and the next job of a queue that ignores this promise's failure.
JSValue granary_dependents(JSContext *ctx, JSValueConst promise, bool with_catches, bool sharing_fate);

// An array with a number for each place in the script at which a pending promise continues: an `await`, or a callback.
// The lowest 20 bits are the offset in a function's code, and the others identify that code. Zero is `Promise.all` or the like.
JSValue granary_continuations(JSContext *ctx, JSValueConst promise);

// Gives one task's reactions to a pending promise to another.
void granary_reassign(JSValueConst promise, int64_t from, int64_t to);

// Searches the heap from the objects in the array `roots`, or with `null` from the running functions, for the `resolve` and
// `reject` of pending promises. A promise leads to its reactions only as a root. `resolvers` in src/runtime/host.ts describes
// the result. The search passes through at most `hops` objects that are not code, through no object that is in the array
// `barriers` or has its prototype there, and if it `is_local`, through nothing that top-level code has made.
JSValue granary_resolvers(JSContext *ctx, JSValueConst roots, JSValueConst barriers, uint32_t hops, bool is_local);

// Whether the task has created a function that the promise will call or resume, or with `null` one that is running.
bool granary_runs_code_of(JSContext *ctx, JSValueConst promise, int64_t task);

// `ownerOfJob` of src/runtime/handover.ts.
extern JSValue granary_owner_of_job;
