// The native parts of an upgrade. src/runtime/host.ts describes their arguments, and the hooks that handle rare values.
#pragma once

#include "objects.h"
#include "scratch.h"

// save.c. Leaves the text in `granary_turn.state`.
JSValue granary_save_state(JSContext *ctx, JSValueConst root, JSValueConst hooks);
JSValue granary_save_value(JSContext *ctx, JSValueConst value, JSValueConst hooks);

// load.c. Reads `granary_turn.state`.
JSValue granary_load_state(JSContext *ctx, JSValueConst root, JSValueConst drops, JSValueConst hooks);

// assign.c. The names of the properties that the instance did not have are added to `added`, if that is an object.
JSValue granary_assign(JSContext *ctx, JSValueConst instance, JSValueConst fields, JSValueConst declared,
    JSValueConst added);
// Defines a property on a new object of any kind, and consumes `value`.
bool granary_restore(JSContext *ctx, JSValueConst object, JSAtom key, JSValue value);
// Makes the properties that an array names not enumerable.
bool granary_hide(JSContext *ctx, JSValueConst object, JSValueConst names);

// check.c
JSValue granary_check_state(JSContext *ctx, JSValueConst root, JSValueConst hooks);

// paths.c
JSValue granary_find_instance(JSContext *ctx, JSValueConst root, JSValueConst prototype, JSValueConst names);
// Whether a path of `count` steps shows the one at `index`. The middle of a long path is left out.
bool granary_shows_step(uint32_t index, uint32_t count);
void granary_add_step(JSContext *ctx, JSValueConst steps, uint32_t index, const Cursor *cursor);

static inline JSValue granary_call_hook(JSContext *ctx, JSValueConst hooks, const char *name, int count,
    JSValueConst *args) {
    JSValue hook = JS_GetPropertyStr(ctx, hooks, name), result = JS_Call(ctx, hook, hooks, count, args);
    JS_FreeValue(ctx, hook);
    return result;
}

#define HOOK(ctx, hooks, name, ...)                                                                                    \
    granary_call_hook(ctx, hooks, name, sizeof((JSValueConst[]){__VA_ARGS__}) / sizeof(JSValue),                       \
        (JSValueConst[]){__VA_ARGS__})
