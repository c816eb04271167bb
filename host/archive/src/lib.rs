//! Backups and the continuous archive on object storage.
