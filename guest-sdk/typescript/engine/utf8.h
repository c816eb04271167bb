// Conversions between UTF-8 and JavaScript strings, as the Encoding Standard defines them.
#pragma once

#include "internals.h"

// Each maximal invalid subpart becomes U+FFFD. With `is_fatal`, invalid input gives `undefined` instead.
JSValue granary_decode_utf8(JSContext *ctx, const uint8_t *bytes, size_t length, bool is_fatal);

size_t granary_utf8_length(Units units);

// `length` is that of `granary_utf8_length`. A lone surrogate, which UTF-8 cannot represent, becomes U+FFFD.
void granary_encode_utf8(Units units, uint8_t *bytes, size_t length);
