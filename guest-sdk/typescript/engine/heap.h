// The engine's allocator. The build renames `malloc` and its relatives to `granary_malloc` and so on.
#pragma once

// Ends initialization. The gaps that it left are never used again, so that a grain's allocations share few pages.
void granary_seal_heap(void);
