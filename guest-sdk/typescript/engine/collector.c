// Schedules collections by the heap's growth. heap.c adds those that a shortage of memory forces.

#include "collector.h"
#include "internals.h"

// Cyclic garbage that a small grain may hold between turns.
#define GARBAGE_BYTES (4 << 10)
// The growth at which QuickJS collects within a turn.
#define TURN_GARBAGE_BYTES (256 << 10)
// About what the values of one byte of JSON take in the heap.
#define BYTES_PER_JSON_BYTE 8

static JSRuntime *rt;
// Allocated bytes: in the base image, and the least since the last collection.
static size_t frozen_bytes, live_bytes;

void granary_start_collector(JSRuntime *runtime) {
    rt = runtime;
    frozen_bytes = live_bytes = granary_allocated(rt);
}

bool granary_collect(void) {
    if (!rt || granary_is_freeing(rt)) return false;
    JS_RunGC(rt);
    live_bytes = granary_allocated(rt);
    return true;
}

size_t granary_uncollected(void) {
    size_t allocated = rt ? granary_allocated(rt) : 0;
    return allocated > live_bytes ? allocated - live_bytes : 0;
}

// Half of the grain's own objects, so that the cost of collections is amortized and a small grain stays small.
static size_t allowance(void) {
    return (live_bytes > frozen_bytes ? live_bytes - frozen_bytes : 0) / 2 + GARBAGE_BYTES;
}

void granary_collect_if_due(void) {
    if (granary_uncollected() > allowance()) granary_collect();
    if (granary_allocated(rt) < live_bytes) live_bytes = granary_allocated(rt);
    size_t threshold;
    if (__builtin_add_overflow(live_bytes, allowance() + TURN_GARBAGE_BYTES, &threshold)) threshold = SIZE_MAX;
    JS_SetGCThreshold(rt, threshold);
}

void granary_expect_json(size_t length) {
    // A small call leaves the threshold alone, so that an idle turn writes nothing.
    if (length < TURN_GARBAGE_BYTES / BYTES_PER_JSON_BYTE) return;
    uint64_t threshold = JS_GetGCThreshold(rt) + (uint64_t)length * BYTES_PER_JSON_BYTE;
    JS_SetGCThreshold(rt, threshold < SIZE_MAX ? threshold : SIZE_MAX);
}
