//! One account for each key.

// Accounts that transfer money to one another. Amounts are in cents.
//
// A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.
const std = @import("std");
const granary = @import("granary");
const Account = @This();

cents: u64 = 0,

/// Deposits an amount and returns the new balance.
pub fn deposit(self: *Account, amount: u64) !u64 {
    self.cents = try std.math.add(u64, self.cents, amount);
    return self.cents;
}

/// Withdraws an amount and returns the new balance.
pub fn withdraw(self: *Account, amount: u64) !u64 {
    if (amount > self.cents) {
        const value = .{ .InsufficientFunds = .{ .balance = self.cents } };
        return granary.fail(409, "Insufficient funds.", value);
    }
    self.cents -= amount;
    return self.cents;
}

/// Returns the balance.
pub fn balance(self: *const Account) u64 {
    return self.cents;
}

/// Moves money to another account and returns the remaining balance. If the deposit fails, the withdrawal is undone.
pub fn transfer(self: *Account, to: []const u8, amount: u64) !u64 {
    _ = try self.withdraw(amount);
    _ = try granary.call(u64, "bank", to, "deposit", .{amount});
    return self.cents;
}

/// Repeats a transfer at an interval, and returns the balance.
pub fn standing_order(self: *Account, to: []const u8, amount: u64, every_ms: u64) !u64 {
    try granary.schedule(to, .{ .every_ms = every_ms }, "transfer", .{ to, amount });
    return self.cents;
}

/// Cancels a standing order and returns whether there was one.
pub fn cancel_standing_order(_: *Account, to: []const u8) !bool {
    return granary.cancel(to);
}
