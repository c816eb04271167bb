// What exports.c and imports.c share: the canonical ABI's buffers, and the turn that is running.
#pragma once

#include "quickjs.h"

typedef struct {
    const char *at;
    size_t length;
} Bytes;

// All zeros between turns, so that nothing of it is committed.
extern struct Turn {
    Bytes key, request_id;
    // The JSON that `load` has received, or that `save` has written into a block of its own.
    Bytes state;
    uint32_t ids;
    uint64_t random;
    // The buffers that the host has filled, newest first.
    struct Buffer *buffers;
} granary_turn;

// Allocates a buffer that lives until it is released, at the latest when the turn ends.
void *granary_buffer(void *old, size_t old_length, size_t align, size_t length);

// Frees the host's buffers that are newer than `kept`.
void granary_release(struct Buffer *kept);

// A value as UTF-8 text in such a buffer, with U+FFFD for a lone surrogate. `at` is null if the conversion threw.
Bytes granary_text(JSContext *ctx, JSValueConst value);

// The object with the functions that src/runtime/host.ts declares.
JSValue granary_host_object(JSContext *ctx);

// Logs `message` and traps, which undoes the turn.
_Noreturn void granary_abort(const char *message, size_t length);
