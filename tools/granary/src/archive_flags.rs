//! The flags that say how to reach an archive, and a host's settings for writing one.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use granary_host::archive::{Credentials, Key, Options};
use granary_host::config::{ArchiveConfig, Secret};
use serde::Deserialize;

use crate::units;

/// How to reach a backup or archive. The access key is in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ArchiveAccess {
    /// URL of an S3-compatible server [default: AWS_ENDPOINT_URL or else AWS]
    #[arg(long, env = "GRANARY_ARCHIVE_ENDPOINT", value_name = "URL")]
    archive_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION or us-east-1]
    #[arg(long, env = "GRANARY_ARCHIVE_REGION", value_name = "REGION")]
    archive_region: Option<String>,
    /// File with the key that encrypts the backup or archive; without it, nothing can be restored
    #[arg(long, env = "GRANARY_ARCHIVE_KEY_FILE", value_name = "FILE")]
    archive_key_file: Option<PathBuf>,
    /// Without an access key, get credentials from the machine's or container's role (instance metadata)
    #[arg(long, env = "GRANARY_ARCHIVE_INSTANCE_CREDENTIALS")]
    archive_instance_credentials: bool,
}

/// The continuous archive
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ArchiveFlags {
    /// Archive every commit to this directory or s3://BUCKET/PREFIX; the same on every host of a cluster
    #[arg(long, env = "GRANARY_ARCHIVE", value_name = "URL")]
    archive: Option<String>,
    /// Time between two recovery points [default: 5s]
    #[arg(long, env = "GRANARY_ARCHIVE_INTERVAL", value_name = "DURATION")]
    archive_interval: Option<String>,
    /// How far back the archive can be restored [default: 7d]
    #[arg(long, env = "GRANARY_ARCHIVE_RETENTION", value_name = "DURATION")]
    archive_retention: Option<String>,
    /// Time between two images of all grains [default: 24h]
    #[arg(long, env = "GRANARY_ARCHIVE_IMAGE_INTERVAL", value_name = "DURATION")]
    archive_image_interval: Option<String>,
    /// Memory for commits that are not archived yet [default: an eighth of the memory budget, at most 256MiB]
    #[arg(long, env = "GRANARY_ARCHIVE_BUFFER", value_name = "BYTES")]
    archive_buffer: Option<String>,
    #[command(flatten)]
    access: ArchiveAccess,
}

/// The section `[archive]` of `granary.toml`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct ArchiveSection {
    url: Option<String>,
    interval: Option<String>,
    retention: Option<String>,
    image_interval: Option<String>,
    buffer: Option<String>,
    endpoint: Option<String>,
    region: Option<String>,
    key_file: Option<PathBuf>,
    instance_credentials: Option<bool>,
}

impl ArchiveAccess {
    pub(crate) fn key_file(&self) -> Option<&PathBuf> {
        self.archive_key_file.as_ref()
    }

    /// The flags, or else the standard `AWS_` variables.
    pub(crate) fn options(&self) -> Result<Options, String> {
        let given = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
        let standard = Options::from_env();
        let key_file = self.archive_key_file.as_deref();
        let secret = key_file
            .map(|path| Secret::read_for("--archive-key-file", path))
            .transpose()?;
        let instance = self.archive_instance_credentials.then_some(Credentials::Instance);
        Ok(Options {
            endpoint: given(&self.archive_endpoint).or(standard.endpoint),
            region: given(&self.archive_region).or(standard.region),
            credentials: standard.credentials.or(instance),
            key: secret.map(|secret| Key::new(secret.derive_key(Key::CONTEXT))),
        })
    }
}

impl ArchiveFlags {
    pub(crate) fn key_file(&self, file: &ArchiveSection) -> Option<PathBuf> {
        self.access.key_file().or(file.key_file.as_ref()).cloned()
    }

    /// The flags, or else the settings of the file.
    pub(crate) fn config(self, file: ArchiveSection) -> Result<Option<ArchiveConfig>, String> {
        let has_key = self.key_file(&file).is_some();
        let url = self.archive.or(file.url);
        // An empty location turns off an archive that is configured elsewhere, whatever else is set.
        if url.is_none() && has_key {
            return Err(
                "--archive-key-file is set, but there is no archive: add --archive, or remove the key".to_owned(),
            );
        }
        let Some(url) = url.filter(|url| !url.is_empty()) else {
            return Ok(None);
        };
        let access = ArchiveAccess {
            archive_endpoint: self.access.archive_endpoint.or(file.endpoint),
            archive_region: self.access.archive_region.or(file.region),
            archive_key_file: self.access.archive_key_file.or(file.key_file),
            archive_instance_credentials: self.access.archive_instance_credentials
                || file.instance_credentials.unwrap_or(false),
        };
        let duration = |flag, text: Option<String>, default| match text {
            Some(text) => units::timeout_of(flag, &text),
            None => Ok(Duration::from_secs(default)),
        };
        let image_interval = self.archive_image_interval.or(file.image_interval);
        let buffer = self.archive_buffer.or(file.buffer);
        Ok(Some(ArchiveConfig {
            url,
            options: access.options()?,
            interval: duration("--archive-interval", self.archive_interval.or(file.interval), 5)?,
            retention: duration(
                "--archive-retention",
                self.archive_retention.or(file.retention),
                7 * DAY,
            )?,
            image_interval: duration("--archive-image-interval", image_interval, DAY)?,
            buffer_bytes: buffer.as_deref().map(buffer_bytes).transpose()?,
        }))
    }
}

const DAY: u64 = 24 * 60 * 60;

fn buffer_bytes(text: &str) -> Result<u64, String> {
    match units::bytes_of("--archive-buffer", text)? {
        ..0x10_0000 => Err(units::invalid("--archive-buffer", text, "must be at least 1MiB")),
        bytes => Ok(bytes),
    }
}
