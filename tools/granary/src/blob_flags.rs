//! The flags that say how to reach a blob store, and a host's settings for it.

use std::path::Path;

use clap::Args;
use granary_host::archive::{Credentials, Options};
use granary_host::config::BlobConfig;
use serde::Deserialize;

use crate::units;

/// The name of the default store in a data directory.
pub(crate) const DEFAULT_DIRECTORY: &str = "blobs";

/// How to reach a blob store. The access key is in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct BlobAccess {
    /// URL of the blob store's S3-compatible server [default: AWS_ENDPOINT_URL or else AWS]
    #[arg(long, env = "GRANARY_BLOBS_ENDPOINT", value_name = "URL")]
    blobs_endpoint: Option<String>,
    /// Region of the blob store's bucket [default: AWS_REGION or us-east-1]
    #[arg(long, env = "GRANARY_BLOBS_REGION", value_name = "REGION")]
    blobs_region: Option<String>,
    /// Without an access key, get credentials for the blob store from the machine's or container's role
    #[arg(long, env = "GRANARY_BLOBS_INSTANCE_CREDENTIALS")]
    blobs_instance_credentials: bool,
}

/// The blob store
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct BlobFlags {
    /// Keep files and logs in this directory or s3://BUCKET/PREFIX; the same on every host of a cluster [default: DATA/blobs
    /// on a standalone host without --archive]
    #[arg(long, env = "GRANARY_BLOBS", value_name = "URL")]
    blobs: Option<String>,
    /// How long the store keeps a deleted blob, for restores [default: 9d]
    #[arg(long, env = "GRANARY_BLOBS_RETENTION", value_name = "DURATION")]
    blobs_retention: Option<String>,
    #[command(flatten)]
    access: BlobAccess,
}

/// The section `[blobs]` of `granary.toml`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct BlobSection {
    url: Option<String>,
    retention: Option<String>,
    endpoint: Option<String>,
    region: Option<String>,
    instance_credentials: Option<bool>,
}

impl BlobAccess {
    /// The flags, or else the standard `AWS_` variables.
    pub(crate) fn options(&self) -> Options {
        let given = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
        let standard = Options::from_env();
        let instance = self.blobs_instance_credentials.then_some(Credentials::Instance);
        Options {
            endpoint: given(&self.blobs_endpoint).or(standard.endpoint),
            region: given(&self.blobs_region).or(standard.region),
            credentials: standard.credentials.or(instance),
            key: None,
        }
    }
}

impl BlobFlags {
    /// The flags, or else the settings of the file. With an archive there is no default, because the operator would believe
    /// that the archive has the files.
    pub(crate) fn config(
        self,
        file: BlobSection,
        data: &Path,
        has_archive: bool,
    ) -> Result<Option<BlobConfig>, String> {
        let given = self.blobs.or(file.url).filter(|url| !url.is_empty());
        let default = data.join(DEFAULT_DIRECTORY);
        if given.is_none() && has_archive && default.exists() {
            let default = default.display();
            return Err(format!(
                "{default} has this host's blobs, which the archive does not keep: move them with `granary blobs copy` and \
                 pass --blobs, or pass `--blobs {default}` to leave them there"
            ));
        }
        let default = default.to_str().filter(|_| !has_archive).map(str::to_owned);
        let access = BlobAccess {
            blobs_endpoint: self.access.blobs_endpoint.or(file.endpoint),
            blobs_region: self.access.blobs_region.or(file.region),
            blobs_instance_credentials: self.access.blobs_instance_credentials
                || file.instance_credentials.unwrap_or(false),
        };
        let retention = self.blobs_retention.or(file.retention);
        let retention = retention
            .map(|text| units::timeout_of("--blobs-retention", &text))
            .transpose()?;
        let is_shared = given.is_some();
        Ok(given.or(default).map(|url| BlobConfig {
            data: data.to_owned(),
            url,
            options: access.options(),
            retention: retention.unwrap_or(BlobConfig::RETENTION),
            is_shared,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_directory_is_shared_but_may_lie_in_the_data_directory() {
        for (url, expected) in [
            ("", (false, true)),
            ("./data/blobs", (true, true)),
            ("data-blobs", (true, false)),
            ("s3://data/blobs", (true, false)),
        ] {
            let file = BlobSection {
                url: Some(url.into()),
                ..BlobSection::default()
            };
            let config = BlobFlags::default().config(file, Path::new("data"), false);
            assert_eq!(
                config.unwrap().map(|it| (it.is_shared, it.is_in_data())),
                Some(expected)
            );
        }
    }
}
