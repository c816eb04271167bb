// JSON with exact integers.
#pragma once

#include "quickjs.h"

// Like `JSON.parse`, but an integer that a number cannot hold exactly becomes a bigint.
JSValue granary_parse_exactly(JSContext *ctx, JSValueConst text);

// Like `JSON.stringify`, but calls `replacer` only for objects that are neither plain nor arrays.
JSValue granary_stringify_instances(JSContext *ctx, JSValueConst value, JSValueConst replacer);

// Frees the strings that the parser keeps for sharing, which must not become part of a grain's state.
void granary_release_strings(JSContext *ctx);
