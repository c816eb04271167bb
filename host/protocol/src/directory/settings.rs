//! Times and limits of a directory.

const MILLI: u64 = 1_000_000;

/// A directory's limits and times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Activations that this host may know as a primary. Beyond that, the replicas' own promises have to do.
    pub places_most: usize,
    /// Grains that may be looked for at a time. Stops a burst of cold requests from eating memory.
    pub asks_most: usize,
    /// A request is retried after this time.
    pub ask_again_nanos: u64,
    /// A request times out after this time.
    pub give_up_nanos: u64,
    /// After this time a registration is sent again. The time doubles with each repeat, up to ten times the first.
    pub register_again_nanos: u64,
    /// After a change of primary, its slots' activations are registered within this, spread at random.
    pub jitter_nanos: u64,
    /// A grain that was granted to a host is granted to no other for so long.
    pub grant_nanos: u64,
    /// A host's load metrics are valid for this long.
    pub load_report_nanos: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            places_most: 1 << 20,
            asks_most: 1 << 16,
            ask_again_nanos: 200 * MILLI,
            give_up_nanos: 5_000 * MILLI,
            register_again_nanos: 500 * MILLI,
            jitter_nanos: 500 * MILLI,
            grant_nanos: 2_000 * MILLI,
            load_report_nanos: 3_000 * MILLI,
        }
    }
}
