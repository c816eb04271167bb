//! Every knob of storage: its default, its unit, and what it stops.

use std::time::Duration;

/// How the storage of one data folder behaves. The defaults suit a host with a disk of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// Bytes of a log segment. Default 16 MiB: zero-written in some 10 ms, and the unit in which checkpoints free the
    /// log. A longer record gets a file of its own.
    pub segment_bytes: u32,
    /// Bytes of log that no checkpoint has freed. Default 96 MiB: bounds the replay at the next start, and the log's
    /// disk space however little lives. From a third of it on, checkpoints free the oldest segments. Above it, the host
    /// refuses turns that may commit.
    pub log_limit_bytes: u64,
    /// Grains that have commits in the log. Default 131,072, some 500 bytes of memory each. From there on checkpoints
    /// free the oldest segments, however short the log is. Stops small grains, even soon deleted ones, from eating the
    /// memory now or at the next start.
    pub log_grains: u64,
    /// Bytes of records that wait for the disk. Default 64 MiB: a disk that stalls must not eat the memory.
    pub pending_limit_bytes: usize,
    /// Commits of one grain in the log since its image. Default 4,096: keeps the next activation within milliseconds.
    pub chain_limit_commits: usize,
    /// Bytes of one grain's commits in the log since its image. Default 1 MiB: keeps the next activation within
    /// milliseconds.
    pub chain_limit_bytes: u64,
    /// The longest image that lies in the snapshot store itself. Default 4 KiB: the store spills longer values into
    /// files that it never syncs. Longer images go to image files.
    pub inline_limit_bytes: usize,
    /// Bytes after which the next image file is started. Default 64 MiB: the unit in which dead images are swept up. A
    /// quarter is enough for a file that is mostly dead.
    pub image_file_bytes: u64,
    /// Grains that a checkpoint writes to the snapshot store in one batch. Default 128: a batch stops the store's
    /// readers.
    pub checkpoint_batch_grains: usize,
    /// The snapshot store's cache. Default 64 MiB.
    pub cache_bytes: u64,
    /// Percent of the disk that stay free. Default 5. Below it the host refuses turns that may commit, since a full
    /// disk can damage both log and snapshot store.
    pub reserve_percent: u8,
    /// Bytes of the disk that stay free, if more than `reserve_percent`. Default 256 MiB: as much as checkpoints of a
    /// full log may take.
    pub reserve_bytes: u64,
    /// Bytes of the reserve file, which is given back when a start or a checkpoint finds the disk full. Default 64 MiB:
    /// a few segments of the snapshot store and of the log. 0 for none.
    pub ballast_bytes: u64,
    /// How often the free space is looked up. Default 1 s: bounds by how much writes can go below the reserve.
    pub space_interval: Duration,
    /// Faults that tests switch on.
    pub sabotage: Sabotage,
}

impl Default for StorageConfig {
    fn default() -> StorageConfig {
        StorageConfig {
            segment_bytes: 16 << 20,
            log_limit_bytes: 96 << 20,
            log_grains: 128 << 10,
            pending_limit_bytes: 64 << 20,
            chain_limit_commits: 4096,
            chain_limit_bytes: 1 << 20,
            inline_limit_bytes: 4096,
            image_file_bytes: 64 << 20,
            checkpoint_batch_grains: 128,
            cache_bytes: 64 << 20,
            reserve_percent: 5,
            reserve_bytes: 256 << 20,
            ballast_bytes: 64 << 20,
            space_interval: Duration::from_secs(1),
            sabotage: Sabotage::default(),
        }
    }
}

/// Faults that tests switch on to prove that the tests of durability notice them. All are off by default; nothing else
/// may set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sabotage {
    /// The start doesn't read the log.
    pub no_replay: bool,
    /// The log reports commits durable before it writes them.
    pub report_before_sync: bool,
    /// Syncs of the log return at once.
    pub no_sync: bool,
    /// Syncs of the log wait as long as there is a file of this name.
    pub held_sync: Option<&'static str>,
}
