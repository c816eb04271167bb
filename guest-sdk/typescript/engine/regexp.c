// QuickJS's regular expressions, unchanged but for the padding of their stack checks.

#include "libregexp.h"
#include "padding.h"

#define lre_check_stack_overflow(...) ((void)GRANARY_PADDING(), lre_check_stack_overflow(__VA_ARGS__))
#include "libregexp.c"
