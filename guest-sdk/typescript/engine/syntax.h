// JSON text that is read in place. It is validated once, and the other functions rely on that.
#pragma once

#include "quickjs.h"

// Bounds the recursion of everything that reads a state. A script's own states nest at most 75 levels, and Rust's 128.
enum { NESTING_LIMIT = 512 };

// Returns null for valid JSON, and otherwise the position of the error. `is_too_deep` tells the two causes apart.
const uint8_t *granary_find_syntax_error(const uint8_t *start, const uint8_t *end, bool *is_too_deep);

static inline uint8_t *granary_skip_space(uint8_t *at) {
    while (*at <= ' ') at++;
    return at;
}

// From the start of a value to just after it.
uint8_t *granary_skip_value(uint8_t *at);

// From the opening bracket of an array or object, or from just after one of its values, to the start of the next item
// or key. At the end it moves past the closing bracket and returns false.
bool granary_next_item(uint8_t **position, bool is_first);

// These read a token and move past it. An integer that a number cannot hold exactly becomes a bigint.
JSValue granary_read_scalar(JSContext *ctx, uint8_t **position);
// Also moves past the colon, to the value. Returns `JS_ATOM_NULL` after an exception.
JSAtom granary_read_key(JSContext *ctx, uint8_t **position);
