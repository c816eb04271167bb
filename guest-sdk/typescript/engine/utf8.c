// QuickJS's own conversions pass surrogates through, and branch on each character, which is slow for text that mixes
// sequences of different lengths. These treat all valid text alike, so their speed hardly depends on the language.

#include <string.h>
#include <wasm_simd128.h>

#include "utf8.h"

#pragma clang attribute push(__attribute__((target("simd128"))), apply_to = function)

#define INLINE static inline __attribute__((always_inline))

typedef uint8_t U8 __attribute__((vector_size(16)));
typedef int8_t I8 __attribute__((vector_size(16)));
typedef uint16_t U16 __attribute__((vector_size(16)));

enum { BLOCK = 16, LANES = 8, REPLACEMENT = 0xFFFD };

// For each set of 16-bit lanes, the swizzle that moves them to the front.
static U8 compactions[1 << LANES];
// For four 32-bit lanes, the swizzle that joins their sequences. The index has a bit for each lane with a second byte,
// and above those one for each with a third.
static U8 joins[1 << LANES];

__attribute__((constructor)) static void fill_swizzles(void) {
    for (int set = 0; set < 1 << LANES; set++) {
        uint8_t *next = (uint8_t *)&compactions[set];
        for (int byte = 0; byte < BLOCK; byte++) {
            if (set >> byte / 2 & 1) *next++ = byte;
        }
        next = (uint8_t *)&joins[set];
        for (int lane = 0; lane < 4; lane++) {
            *next++ = lane * 4;
            if (set >> lane & 1) *next++ = lane * 4 + 1;
            if (set >> lane & 16) *next++ = lane * 4 + 2;
        }
    }
}

// A block of the input, and the bytes that are one, two and three places before each of its own.
typedef struct {
    U8 now, back1, back2, back3;
} Window;

// The last block is padded with at least one zero, which exposes a truncated sequence.
INLINE Window advance(U8 previous, const uint8_t *bytes, size_t remaining) {
    U8 now;
    if (remaining >= BLOCK) {
        now = (U8)wasm_v128_load(bytes);
    } else {
        uint8_t padded[BLOCK] = {0};
        for (size_t i = 0; i < remaining; i++) ((volatile uint8_t *)padded)[i] = bytes[i];
        now = (U8)wasm_v128_load(padded);
    }
#define BACK(n)                                                                                                        \
    __builtin_shufflevector(previous, now, 16 - n, 17 - n, 18 - n, 19 - n, 20 - n, 21 - n, 22 - n, 23 - n, 24 - n,     \
        25 - n, 26 - n, 27 - n, 28 - n, 29 - n, 30 - n, 31 - n)
    return (Window){now, BACK(1), BACK(2), BACK(3)};
}

static inline I8 is_continuation(U8 bytes) { return (I8)bytes < (int8_t)0xC0; }
static inline uint32_t lanes_of(I8 mask) { return wasm_i8x16_bitmask((v128_t)mask); }

// Finds the length and the width of the decoded text. Returns false if the input is invalid.
static bool measure(const uint8_t *bytes, size_t length, Units *units) {
    Window w = {0};
    I8 errors = {0};
    U8 highest = {0};
    size_t count = 0;
    for (size_t at = 0; at <= length; at += BLOCK) {
        w = advance(w.now, bytes + at, length - at);
        I8 continues = is_continuation(w.now);
        errors |= continues ^ ((w.back1 >= 0xC0) | (w.back2 >= 0xE0) | (w.back3 >= 0xF0));
        // Overlong sequences, surrogates, and code points beyond U+10FFFF.
        I8 below_a0 = (I8)w.now < (int8_t)0xA0, below_90 = (I8)w.now < (int8_t)0x90;
        errors |= ((w.now & 0xFE) == 0xC0) | ((w.back1 == 0xE0) & below_a0) | ((w.back1 == 0xF0) & below_90);
        errors |= ((w.back1 == 0xED) & ~below_a0) | ((w.back1 == 0xF4) & ~below_90);
        highest = (U8)wasm_u8x16_max((v128_t)highest, (v128_t)w.now);
        count += __builtin_popcount(lanes_of(~continues) << BLOCK | lanes_of(w.now >= 0xF0));
    }
    size_t padding = BLOCK - length % BLOCK;
    *units = (Units){NULL, count - padding, lanes_of(highest >= 0xC4) != 0};
    return !lanes_of(errors | (highest >= 0xF5));
}

// Appends the chosen lanes, except those of the padding, and returns the new length.
INLINE size_t append(Units units, size_t done, U16 lanes, uint32_t chosen) {
    v128_t packed = wasm_i8x16_swizzle((v128_t)lanes, (v128_t)compactions[chosen]);
    size_t count = __builtin_popcount(chosen);
    if (done + LANES > units.length) {
        uint16_t rest[LANES];
        wasm_v128_store(rest, packed);
        for (size_t i = 0; i < count && done + i < units.length; i++) {
            if (units.is_wide) ((uint16_t *)units.at)[done + i] = rest[i];
            else ((uint8_t *)units.at)[done + i] = rest[i];
        }
    } else if (units.is_wide) {
        wasm_v128_store((uint16_t *)units.at + done, packed);
    } else {
        wasm_v128_store64_lane((uint8_t *)units.at + done, wasm_u8x16_narrow_i16x8(packed, packed), 0);
    }
    return done + count;
}

// Computes at each byte the code unit that would end there, and keeps those that do. In a sequence of four bytes, the
// third ends the high surrogate and the fourth the low one.
static void transcode(const uint8_t *bytes, size_t length, Units units) {
    Window w = {0};
    for (size_t at = 0, done = 0; at < length; at += BLOCK) {
        w = advance(w.now, bytes + at, length - at);
        U8 continues = (U8)is_continuation(w.now);
        U8 low = (w.now & ~continues) | (continues & ((w.now & 0x3F) | w.back1 << 6));
        U8 high = continues & ((w.back1 >> 2 & 0x0F) | ((U8)is_continuation(w.back1) & w.back2 << 4));
        U8 is_fourth = (U8)(w.back3 >= 0xF0);
        high = (high & ~is_fourth) | (is_fourth & (high | 0xDC) & 0xDF);
        v128_t is_third = (v128_t)(w.back2 >= 0xF0);
        uint32_t ends = ~lanes_of((w.now >= 0xC0) | (w.back1 >= 0xE0));
#define HALF(n, third, chosen)                                                                                         \
    {                                                                                                                  \
        U16 unit = (U16)__builtin_shufflevector(low, high, n, n + 16, n + 1, n + 17, n + 2, n + 18, n + 3, n + 19,     \
            n + 4, n + 20, n + 5, n + 21, n + 6, n + 22, n + 7, n + 23);                                               \
        unit = (U16)wasm_v128_bitselect((v128_t)((unit >> 4) + 0xD7C0), (v128_t)unit, third);                          \
        done = append(units, done, unit, (chosen) & 0xFF);                                                             \
    }
        HALF(0, wasm_i16x8_extend_low_i8x16(is_third), ends)
        HALF(8, wasm_i16x8_extend_high_i8x16(is_third), ends >> LANES)
    }
}

// Decodes one byte at a time, with replacement characters. Without `units`, it only counts.
static size_t decode_invalid(const uint8_t *bytes, size_t length, uint16_t *units) {
    size_t done = 0;
    for (size_t at = 0; at < length; done++) {
        uint32_t point = bytes[at++];
        if (point >= 0x80) {
            int missing = point < 0xC2 || point > 0xF4 ? -1 : point < 0xE0 ? 1 : point < 0xF0 ? 2 : 3;
            uint8_t low = point == 0xE0 ? 0xA0 : point == 0xF0 ? 0x90 : 0x80;
            uint8_t high = point == 0xED ? 0x9F : point == 0xF4 ? 0x8F : 0xBF;
            if (missing > 0) point &= 0x3F >> missing;
            for (; missing > 0 && at < length && bytes[at] >= low && bytes[at] <= high; low = 0x80, high = 0xBF) {
                point = point << 6 | (bytes[at++] & 0x3F);
                missing--;
            }
            if (missing) point = REPLACEMENT;
        }
        if (point > 0xFFFF) {
            if (units) units[done] = 0xD7C0 + (point >> 10);
            done++;
            point = 0xDC00 | (point & 0x3FF);
        }
        if (units) units[done] = point;
    }
    return done;
}

JSValue granary_decode_utf8(JSContext *ctx, const uint8_t *bytes, size_t length, bool is_fatal) {
    Units units;
    bool is_valid = measure(bytes, length, &units);
    if (!is_valid && is_fatal) return JS_UNDEFINED;
    if (!is_valid) units = (Units){NULL, decode_invalid(bytes, length, NULL), true};
    JSValue string = granary_new_string(ctx, &units);
    if (JS_IsException(string)) return string;
    if (is_valid) transcode(bytes, length, units);
    else decode_invalid(bytes, length, units.at);
    return string;
}

// Eight code units, with zeros beyond either end.
INLINE U16 load_units(Units units, ptrdiff_t at) {
    if (at >= 0 && at + LANES <= units.length) {
        if (units.is_wide) return (U16)wasm_v128_load((uint16_t *)units.at + at);
        return (U16)wasm_u16x8_load8x8((uint8_t *)units.at + at);
    }
    uint16_t padded[LANES] = {0};
    for (ptrdiff_t i = at < 0 ? 0 : at; i < at + LANES && i < units.length; i++) {
        padded[i - at] = units.is_wide ? ((uint16_t *)units.at)[i] : ((uint8_t *)units.at)[i];
    }
    return (U16)wasm_v128_load(padded);
}

INLINE U16 choose(U16 mask, U16 one, U16 other) { return (one & mask) | (other & ~mask); }
INLINE uint32_t units_of(U16 mask) { return wasm_i16x8_bitmask((v128_t)mask); }
INLINE U16 is_high(U16 units) { return (U16)((units & 0xFC00) == 0xD800); }
INLINE U16 is_low(U16 units) { return (U16)((units & 0xFC00) == 0xDC00); }

// The sequences of eight code units: their first two bytes, their third, and the index bits of `joins`.
typedef struct {
    U16 head, tail;
    uint32_t has_second, has_third;
} Sequences;

// Each half of a surrogate pair gives two of its four bytes.
INLINE Sequences encode_block(Units units, size_t at) {
    U16 unit = load_units(units, at), is_surrogate = (U16)((unit & 0xF800) == 0xD800), is_half = {0}, half = {0};
    if (wasm_v128_any_true((v128_t)is_surrogate)) {
        U16 before = load_units(units, (ptrdiff_t)at - 1), upper = unit - 0xD7C0;
        U16 is_first = is_high(unit) & is_low(load_units(units, at + 1));
        is_half = is_first | (is_low(unit) & is_high(before));
        half = choose(is_first, 0x80F0 | upper >> 8 | (upper << 6 & 0x3F00),
            0x8080 | (before & 3) << 4 | (unit >> 6 & 0x0F) | (unit << 8 & 0x3F00));
        unit = choose(is_surrogate, (U16)wasm_u16x8_splat(REPLACEMENT), unit);
    }
    U16 is_one = (U16)((unit & 0xFF80) == 0), is_short = (U16)((unit & 0xF800) == 0);
    U16 two = 0x80C0 | unit >> 6 | (unit << 8 & 0x3F00), three = 0x80E0 | unit >> 12 | (unit << 2 & 0x3F00);
    U16 head = choose(is_half, half, choose(is_one, unit, choose(is_short, two, three)));
    return (Sequences){head, 0x80 | (unit & 0x3F), units_of(is_one) ^ 0xFF, units_of(is_short | is_half) ^ 0xFF};
}

size_t granary_utf8_length(Units units) {
    size_t length = units.length;
    for (size_t at = 0; at < units.length; at += LANES) {
        Sequences block = encode_block(units, at);
        length += __builtin_popcount(block.has_second << LANES | block.has_third);
    }
    return length;
}

// Appends four sequences, except those of the padding, and returns the new length.
INLINE size_t join(uint8_t *bytes, size_t length, size_t done, U16 lanes, uint32_t index) {
    v128_t joined = wasm_i8x16_swizzle((v128_t)lanes, (v128_t)joins[index]);
    if (done + BLOCK <= length) {
        wasm_v128_store(bytes + done, joined);
    } else {
        volatile uint8_t rest[BLOCK];
        wasm_v128_store((uint8_t *)rest, joined);
        for (size_t i = done; i < length; i++) bytes[i] = rest[i - done];
    }
    return done + 4 + __builtin_popcount(index);
}

void granary_encode_utf8(Units units, uint8_t *bytes, size_t length) {
    for (size_t at = 0, done = 0; at < units.length; at += LANES) {
        Sequences block = encode_block(units, at);
        U16 first = __builtin_shufflevector(block.head, block.tail, 0, 8, 1, 9, 2, 10, 3, 11);
        U16 second = __builtin_shufflevector(block.head, block.tail, 4, 12, 5, 13, 6, 14, 7, 15);
        done = join(bytes, length, done, first, (block.has_second & 0x0F) | (block.has_third & 0x0F) << 4);
        done = join(bytes, length, done, second, block.has_second >> 4 | (block.has_third & 0xF0));
    }
}

#pragma clang attribute pop
