//! Unique IDs that stay the same when a keyed request is repeated.
//!
//! **Not here:** how a host derives an ID from the call (`wit/ids.wit`).

use crate::Context;

impl Context {
    /// Returns a new unique ID, formatted as a hyphenated UUID.
    ///
    /// When a request is retried with the same idempotency key, the method's n-th ID is the same as before, even in
    /// nested calls and on other hosts. Use it instead of a random ID in the arguments of a call, so that the retried
    /// call is deduplicated. Without an idempotency key, the IDs are random.
    ///
    /// Anyone who knows the idempotency key can compute the IDs, so do not use them as secrets.
    ///
    /// ```
    /// # let host = granary_sdk::testing::Host::new();
    /// # let ctx = host.outside();
    /// let reservation = ctx.new_id();
    /// assert_eq!(reservation.len(), 36);
    /// assert_ne!(reservation, ctx.new_id());
    /// ```
    pub fn new_id(&self) -> String {
        let hex = format!("{:032x}", as_uuid(self.next_id_bits()));
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }

    /// Like [`Context::new_id`], but returns a `Uuid`. Requires the feature `uuid`.
    #[cfg(feature = "uuid")]
    pub fn new_uuid(&self) -> uuid::Uuid {
        uuid::Uuid::from_u128(as_uuid(self.next_id_bits()))
    }

    /// Cannot be called; it exists so that the compiler names the missing feature.
    #[cfg(not(feature = "uuid"))]
    #[doc(hidden)]
    pub fn new_uuid<'c>(&'c self) -> !
    where
        &'c Self: crate::features::UuidFeature,
    {
        unreachable!("nothing implements the bound")
    }
}

/// Sets the version (8, for application-defined bits) and the variant of RFC 9562.
const fn as_uuid(bits: u128) -> u128 {
    bits & !(0xf << 76 | 0b11 << 62) | 8 << 76 | 0b10 << 62
}
