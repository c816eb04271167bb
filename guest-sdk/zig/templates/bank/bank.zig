//! One account for each key.

// Amounts are in cents.
const std = @import("std");
const granary = @import("granary");
const Account = @This();

cents: u64 = 0,
/// What left for accounts that may or may not have got it.
cents_in_doubt: u64 = 0,

/// Adds to the balance and returns the new one.
pub fn deposit(self: *Account, amount: u64) !u64 {
    if (amount == 0) return error.InvalidAmount;
    self.cents = std.math.add(u64, self.cents, amount) catch return error.InvalidAmount;
    return self.cents;
}

/// Takes from the balance and returns the new one.
pub fn withdraw(self: *Account, amount: u64) !u64 {
    if (amount == 0) return error.InvalidAmount;
    if (amount > self.cents) {
        const value = .{ .InsufficientFunds = .{ .balance = self.cents } };
        return granary.fail(409, "Insufficient funds.", value);
    }
    self.cents -= amount;
    return self.cents;
}

/// The balance.
pub fn balance(self: *const Account) u64 {
    return self.cents;
}

/// The total of transfers whose outcome is unknown.
pub fn in_doubt(self: *const Account) u64 {
    return self.cents_in_doubt;
}

/// Moves money to another account and returns what's left here.
pub fn transfer(self: *Account, to: []const u8, amount: u64) !u64 {
    if (std.mem.eql(u8, to, granary.key)) return error.SameAccount;
    // The money leaves first: this account answers to nobody until its turn ends, and can put it back.
    _ = try self.withdraw(amount);
    _ = granary.call(u64, "bank", to, "deposit", .{amount}) catch |failure| {
        // A call in doubt may have had its effect: put back, the money would be there twice.
        if (granary.isInDoubt()) self.cents_in_doubt += amount else self.cents += amount;
        return failure;
    };
    return self.cents;
}
