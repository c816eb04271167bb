//! One account for each key.

// Transfers are messages, which take effect exactly once. Amounts are in cents.
const std = @import("std");
const granary = @import("granary");
const Account = @This();

pub const options: granary.Options = .{ .internal = &.{ "receive", "confirm" } };

cents: u64 = 0,
/// Sent, but not yet confirmed by the recipients.
cents_in_doubt: u64 = 0,

/// Deposits an amount and returns the new balance.
pub fn deposit(self: *Account, amount: u64) !u64 {
    // Leave room for refunds of pending transfers.
    if (amount == 0 or amount > std.math.maxInt(u64) - self.cents -| self.cents_in_doubt) return error.InvalidAmount;
    self.cents += amount;
    return self.cents;
}

/// Withdraws an amount and returns the new balance.
pub fn withdraw(self: *Account, amount: u64) !u64 {
    if (amount == 0) return error.InvalidAmount;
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

/// Returns the total of transfers that their recipients have not yet confirmed.
pub fn in_doubt(self: *const Account) u64 {
    return self.cents_in_doubt;
}

/// Sends money to another account and returns the remaining balance.
pub fn transfer(self: *Account, to: []const u8, amount: u64) !u64 {
    if (std.mem.eql(u8, to, granary.key)) return error.SameAccount;
    _ = try self.withdraw(amount);
    errdefer self.cents += amount; // An error does not roll back the withdrawal.
    try granary.send("bank", to, "receive", .{ granary.key, amount });
    self.cents_in_doubt += amount;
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

/// Credits a transfer, unless it would overflow, and notifies the sender.
pub fn receive(self: *Account, from: []const u8, amount: u64) u64 {
    const accepted = if (self.deposit(amount)) |_| true else |_| false;
    // A panic undoes the deposit, and the host delivers the message again.
    granary.send("bank", from, "confirm", .{ amount, accepted }) catch @panic("the confirmation was refused");
    return self.cents;
}

/// Completes a transfer, and refunds the money if it was not accepted.
pub fn confirm(self: *Account, amount: u64, accepted: bool) u64 {
    // An account that was deleted meanwhile has nothing in doubt.
    self.cents_in_doubt -|= amount;
    if (!accepted) self.cents += amount;
    return self.cents;
}
