#include "sdk/granary.h"

GRAIN("counter", "One counter for each key.")

STATE((int64_t, value))

WRITE(int64_t, add, "Adds `n` and returns the new value.", (int64_t, n)) {
    return state.value += n;
}

READ(int64_t, get, "The value.") {
    return state.value;
}

WRITE(int64_t, mirror, "Adds this counter's value to another counter and returns the other's new value.", (text, to)) {
    return CALL(int64_t, "counter", to, "add", state.value);
}
