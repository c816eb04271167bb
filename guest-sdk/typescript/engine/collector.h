// When garbage is collected. Reference counting frees everything but cycles, so only those wait for a collection.
#pragma once

#include "quickjs.h"

// Ends initialization. What the runtime has allocated so far is the base image, and not a grain's own.
void granary_start_collector(JSRuntime *rt);

// Ends a turn, with a collection if the heap has grown enough.
void granary_collect_if_due(void);

// Collects at once. Returns false if that is impossible, during initialization or another collection.
bool granary_collect(void);

// By how many bytes the heap has grown since its last collection. No more garbage than this can have been allocated.
size_t granary_uncollected(void);

// Postpones this turn's first collection until JSON of this length has been parsed, which makes no garbage.
void granary_expect_json(size_t length);
