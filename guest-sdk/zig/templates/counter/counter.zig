//! One counter for each key.

const granary = @import("granary");
const Counter = @This();

value: i64 = 0,

/// Adds `n` and returns the new value.
pub fn add(self: *Counter, n: i64) i64 {
    self.value += n;
    return self.value;
}

/// The value.
pub fn get(self: *const Counter) i64 {
    return self.value;
}

/// Adds this counter's value to another counter and returns the other's new value.
pub fn mirror(self: *Counter, to: []const u8) !i64 {
    return granary.call(i64, "counter", to, "add", .{self.value});
}
