// QuickJS measures only the stack in linear memory, of which some recursive functions, such as the JSON parser, use next
// to nothing. They would exhaust the host's native stack, which cannot be caught. So each check takes up some of it.
#pragma once

// Enlarges the calling function's frame, and is an address in it.
#define GRANARY_PADDING()                                                                                              \
    ({                                                                                                                 \
        char padding[192];                                                                                             \
        char *volatile address = padding;                                                                              \
        address;                                                                                                       \
    })
