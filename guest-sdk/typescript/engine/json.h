// JSON with exact integers.
#pragma once

#include "quickjs.h"

// Like `JSON.parse`, but an integer that a number cannot hold exactly becomes a bigint.
JSValue granary_parse_exactly(JSContext *ctx, JSValueConst text);

// The value of a JSON number with valid syntax, by the same rule.
JSValue granary_exact_number(JSContext *ctx, const uint8_t *start, const uint8_t *end);

// Like `JSON.stringify`, but calls `replacer` only for objects that are neither plain nor arrays.
JSValue granary_stringify_instances(JSContext *ctx, JSValueConst value, JSValueConst replacer);

// Frees the strings that the parser keeps for sharing, which must not become part of a grain's state.
void granary_release_strings(JSContext *ctx);
