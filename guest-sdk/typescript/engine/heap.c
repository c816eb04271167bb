// An allocator whose free memory is all zeros, apart from the links between free chunks.
//
// A grain costs the bytes in which it differs from the base image, and a turn logs the bytes that it changed. With
// zeroed and merged free chunks, garbage is in neither. A chunk looks like this, and its block is aligned to 8 bytes:
//
//     +0   size | IN_USE | PREVIOUS_FREE
//     +4   the block; in a free chunk, `next` and `previous` of its bin
//     -4   in a free chunk, the size again
//
// No two free chunks touch, and none touches `top`.
//
// The memory's limit is unknown until the host refuses to grow it. An allocation at which QuickJS can collect garbage
// (hooks.h) then does so and tries again. For all others, a reserve is kept above `top`: once that cannot be refilled,
// the next allocation that can collect does.

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "collector.h"
#include "heap.h"
#include "hooks.h"

enum { IN_USE = 1, PREVIOUS_FREE = 2, FLAGS = GRANARY_CHUNK_FLAGS };
enum { HEADER = sizeof(uint32_t), SMALLEST = 16, WASM_PAGE = 65536 };
// Below this size each bin holds one size. Above it there are four bins for each power of two.
enum { EXACT_SIZES = 512, BINS = 160 };
// Up to this length a loop is faster than `memory.fill`, which calls the host.
enum { SHORT = 256 };
// The reserve is this many bytes, and this fraction of the grain's own heap.
enum { RESERVE_BYTES = 8 << 10, RESERVE_DIVISOR = 32 };

typedef struct Chunk {
    uint32_t head;
    struct Chunk *next, *previous;
} Chunk;

extern char __heap_base;

bool granary_may_collect;

static struct {
    // Where the heap ends, and where it ended in the base image.
    char *top, *sealed_top;
    bool lacks_reserve;
    uint32_t occupied[BINS / 32];
    Chunk *bins[BINS];
} heap;

static uint32_t size_of(const Chunk *chunk) { return chunk->head & ~FLAGS; }
static Chunk *chunk_at(void *start, uint32_t offset) { return (Chunk *)((char *)start + offset); }
static Chunk *chunk_of(const void *block) { return (Chunk *)((char *)block - HEADER); }
static uint32_t *word_before(Chunk *chunk) { return (uint32_t *)chunk - 1; }

static uint32_t bin_of(uint32_t size) {
    if (size < EXACT_SIZES) return size / 8;
    uint32_t power = 31 - __builtin_clz(size);
    return EXACT_SIZES / 8 + (power - 9) * 4 + (size >> (power - 2) & 3);
}

// `length` is a multiple of 8.
static void clear(void *start, uint32_t length) {
    if (length > SHORT) return (void)memset(start, 0, length);
    typedef uint64_t __attribute__((aligned(4))) Word;
    for (uint32_t i = 0; i < length / 8; i++) ((volatile Word *)start)[i] = 0;
}

// Makes a free chunk of cleared memory.
static void insert(Chunk *chunk, uint32_t size) {
    uint32_t bin = bin_of(size);
    Chunk *after = chunk_at(chunk, size);
    chunk->head = *word_before(after) = size;
    after->head |= PREVIOUS_FREE;
    chunk->next = heap.bins[bin];
    if (chunk->next) chunk->next->previous = chunk;
    heap.bins[bin] = chunk;
    heap.occupied[bin / 32] |= 1u << bin % 32;
}

// Turns a free chunk into cleared memory, and returns its size.
static uint32_t take(Chunk *chunk) {
    uint32_t size = size_of(chunk);
    if (chunk->next) chunk->next->previous = chunk->previous;
    if (chunk->previous) {
        chunk->previous->next = chunk->next;
    } else {
        uint32_t bin = bin_of(size);
        heap.bins[bin] = chunk->next;
        if (!chunk->next) heap.occupied[bin / 32] &= ~(1u << bin % 32);
    }
    Chunk *after = chunk_at(chunk, size);
    after->head &= ~PREVIOUS_FREE;
    *word_before(after) = 0;
    *chunk = (Chunk){0};
    return size;
}

// Puts the first `size` of `available` cleared bytes to use, and frees the rest.
static void *use(Chunk *chunk, uint32_t size, uint32_t available) {
    if (available - size < SMALLEST) size = available;
    else insert(chunk_at(chunk, size), available - size);
    chunk->head = size | IN_USE | (chunk->head & PREVIOUS_FREE);
    return (char *)chunk + HEADER;
}

static Chunk *find(uint32_t size) {
    uint32_t bin = bin_of(size);
    if (heap.bins[bin] && size_of(heap.bins[bin]) >= size) return heap.bins[bin];
    bin++;
    for (uint32_t word = bin / 32, mask = ~0u << bin % 32; word < BINS / 32; word++, mask = ~0u) {
        uint32_t occupied = heap.occupied[word] & mask;
        if (occupied) return heap.bins[word * 32 + __builtin_ctz(occupied)];
    }
    return NULL;
}

static uint64_t room(void) { return (uint64_t)__builtin_wasm_memory_size(0) * WASM_PAGE - (uintptr_t)heap.top; }

static bool make_room(uint64_t bytes) {
    return bytes <= room() || __builtin_wasm_memory_grow(0, (bytes - room() + WASM_PAGE - 1) / WASM_PAGE) != SIZE_MAX;
}

static void refill_reserve(void) {
    uint32_t reserve = RESERVE_BYTES + (heap.top > heap.sealed_top ? heap.top - heap.sealed_top : 0) / RESERVE_DIVISOR;
    if (!heap.sealed_top || room() >= reserve || heap.lacks_reserve) return;
    // After a collection, three quarters of the room may be used before the next. So a heap that fills up with live
    // objects is collected a few times, and not at every allocation.
    if (granary_uncollected() < 3 * room() + RESERVE_BYTES / 2 || make_room(reserve)) return;
    heap.lacks_reserve = true;
    while ((reserve /= 2) >= WASM_PAGE / 2) make_room(room() + reserve);
}

static bool raise_top(uint32_t bytes) {
    if (!make_room(bytes)) return false;
    heap.top += bytes;
    refill_reserve();
    return true;
}

// Returns whether this allocation may collect, which it may only once. Finalizers allocate too.
static bool collect(void) {
    if (!granary_may_collect) return false;
    granary_may_collect = heap.lacks_reserve = false;
    return granary_collect();
}

// Traps when memory runs out, so that the host undoes the turn and reports its limit. A script could catch an exception
// and commit a half-made change.
static void collect_or_trap(void) {
    if (!collect()) __builtin_trap();
}

static uint32_t chunk_size(size_t length) {
    if (length > UINT32_MAX - WASM_PAGE) __builtin_trap();
    return length + HEADER < SMALLEST ? SMALLEST : (length + HEADER + 7) & ~7;
}

static Chunk *first_chunk(void) { return chunk_at((void *)(((uintptr_t)&__heap_base + 7) & ~7), HEADER); }

__attribute__((constructor)) static void start(void) { heap.top = (char *)first_chunk(); }

static void *allocate(uint32_t size) {
    Chunk *chunk = find(size);
    if (chunk) return use(chunk, size, take(chunk));
    chunk = (Chunk *)heap.top;
    if (raise_top(size)) return use(chunk, size, size);
    // `find` looks at only the first chunk of the bin whose chunks may be too small.
    for (chunk = heap.bins[bin_of(size)]; chunk; chunk = chunk->next) {
        if (size_of(chunk) >= size) return use(chunk, size, take(chunk));
    }
    return NULL;
}

void *malloc(size_t length) {
    if (heap.lacks_reserve) collect();
    void *block;
    while (!(block = allocate(chunk_size(length)))) collect_or_trap();
    return block;
}

void *calloc(size_t count, size_t size) {
    size_t length;
    if (__builtin_mul_overflow(count, size, &length)) __builtin_trap();
    return malloc(length);
}

void free(void *block) {
    if (!block) return;
    Chunk *chunk = chunk_of(block);
    uint32_t size = size_of(chunk);
    bool follows_free = chunk->head & PREVIOUS_FREE;
    Chunk *after = chunk_at(chunk, size);
    clear(chunk, size);
    if (follows_free) {
        chunk = chunk_at(chunk, -*word_before(chunk));
        size += take(chunk);
    }
    if ((char *)after == heap.top) return (void)(heap.top = (char *)chunk);
    if (!(after->head & IN_USE)) size += take(after);
    insert(chunk, size);
}

static void *resize(void *block, uint32_t wanted) {
    Chunk *chunk = chunk_of(block);
    uint32_t size = size_of(chunk);
    Chunk *after = chunk_at(chunk, size);
    if (wanted <= size) {
        if (size - wanted < SMALLEST) return block;
        Chunk *tail = chunk_at(chunk, wanted);
        tail->head = (size - wanted) | IN_USE;
        chunk->head -= size - wanted;
        free((char *)tail + HEADER);
        return block;
    }
    if ((char *)after == heap.top) {
        if (raise_top(wanted - size)) return use(chunk, wanted, wanted);
    } else if (!(after->head & IN_USE) && size + size_of(after) >= wanted) {
        return use(chunk, wanted, size + take(after));
    }
    void *moved = allocate(wanted);
    if (!moved) return NULL;
    memcpy(moved, block, size - HEADER);
    free(block);
    return moved;
}

void *realloc(void *block, size_t length) {
    if (!block) return malloc(length);
    if (heap.lacks_reserve) collect();
    void *resized;
    while (!(resized = resize(block, chunk_size(length)))) collect_or_trap();
    return resized;
}

size_t malloc_usable_size(void *block) { return block ? granary_block_size(block) : 0; }

void granary_seal_heap(void) {
    heap.sealed_top = heap.top;
    for (uint32_t bin = 0; bin < BINS; bin++) {
        for (Chunk *chunk; (chunk = heap.bins[bin]);) chunk->head = take(chunk) | IN_USE;
    }
    // Its address would not tell, since a block of the base image can be freed and used again.
}
