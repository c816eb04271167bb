// The engine's allocator. The build renames `malloc` and its relatives to `granary_malloc` and so on.
#pragma once

#include <stdbool.h>
#include <stdint.h>

// Ends initialization. The gaps that it left are never used again, so that a grain's allocations share few pages.
void granary_seal_heap(void);

// The bits of a chunk's header that are not part of its size.
enum { GRANARY_CHUNK_FLAGS = 7 };

// The usable bytes of a block. It is inline because QuickJS asks at every allocation and every free.
static inline uint32_t granary_block_size(const void *block) {
    return (((const uint32_t *)block)[-1] & ~GRANARY_CHUNK_FLAGS) - sizeof(uint32_t);
}
