// What the patched QuickJS calls. patches.mjs has the places.
#pragma once

#include "quickjs.h"

// Set while an allocation runs at which a garbage collection is safe. heap.c reads it.
extern bool granary_may_collect;

#define GRANARY_COLLECTING(allocation)                                                                                 \
    ({                                                                                                                 \
        granary_may_collect = true;                                                                                    \
        void *granary_block = (allocation);                                                                            \
        granary_may_collect = false;                                                                                   \
        granary_block;                                                                                                 \
    })

// The reference count of the base image's objects and names, which never changes. Counting would copy each page of code
// and prototypes that a grain uses, and the host would compare all of them after every turn.
enum { GRANARY_IMMORTAL = 1 << 30 };

static inline void granary_increment(int *count) {
    if (*count < GRANARY_IMMORTAL) ++*count;
}

// Returns the new count.
static inline int granary_decrement(int *count) { return *count < GRANARY_IMMORTAL ? --*count : *count; }

// The replacer, if any, that `JSON.stringify` does not call for primitives, plain objects and arrays.
extern void *granary_instance_replacer;

// The value of a JSON number, whose syntax QuickJS has checked.
JSValue granary_json_number(JSContext *ctx, const uint8_t *start, const uint8_t *end);

// Reads a JSON string that has no escapes, from after its opening quote. For any other it returns `undefined`.
JSValue granary_json_string(JSContext *ctx, const uint8_t **position);

// Defines a property of a new plain object, like `JS_DefinePropertyValue`. Faster for many similar objects.
// The caller must hold a reference to `key`.
int granary_define(JSContext *ctx, JSValueConst target, JSAtom key, JSValue value);

// Calls the method `granary.onCopy` of a typed array, if it has one, with the array that has got a copy of it. That of a
// buffer is called before it gets a view of anything but bytes. Returns -1 after an exception.
int granary_copied(JSContext *ctx, JSValueConst original, JSValueConst copy);

// Called when a script reads the code of a dot, or of a string's only character. If a secret's placeholder may end there,
// calls its method `granary.onRead`, if strings have one, with the index of that end. Returns -1 after an exception.
int granary_read_code(JSContext *ctx, JSValueConst string, uint32_t index);

// What a new function remembers of the code that creates it. Zero stands for no task.
uint32_t granary_creator(void);

// The value of `granary_in_foreign_code` during a call of a function that is not native.
uint8_t granary_enter(JSValueConst function, JSValueConst this_value);

// A flag of `JS_CallInternal`, which says that `granary_enter` has run for this call.
#define GRANARY_ENTERED (1 << 8)
