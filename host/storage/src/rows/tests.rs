//! The rows on disk, against a plain map.
