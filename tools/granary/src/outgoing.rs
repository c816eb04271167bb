//! A host's settings for secrets and outgoing HTTP.

use std::path::{Path, PathBuf};

use clap::Args;
use granary_host::config::{HostConfig, Secret};
use serde::Deserialize;

/// Secrets and outgoing HTTP
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Outgoing {
    /// File with the key that encrypts secrets: the same on every host, and outside the data directory
    #[arg(long, env = "GRANARY_SECRET_KEY_FILE", value_name = "FILE")]
    pub(crate) secret_key_file: Option<PathBuf>,
    /// File with the key before a rotation; the hosts encrypt all secrets again once each has the new key
    #[arg(long, env = "GRANARY_PREVIOUS_SECRET_KEY_FILE", value_name = "FILE")]
    pub(crate) previous_secret_key_file: Option<PathBuf>,
    /// PEM certificates to trust for guests' HTTPS requests, in addition to the system's
    #[arg(id = "outgoing-ca-file", long, env = "GRANARY_OUTGOING_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Maximum number of guests' HTTP requests in progress; more wait [default: 4096]
    #[arg(id = "outgoing-requests", long, env = "GRANARY_OUTGOING_REQUESTS", value_name = "N")]
    requests: Option<usize>,
}

impl Outgoing {
    /// Applies the flags, or else the settings of the file.
    pub(crate) fn apply(self, file: Outgoing, config: &mut HostConfig) -> Result<(), String> {
        if let Some(path) = self.secret_key_file.or(file.secret_key_file) {
            config.secret_key = Some(read_key(&path, &config.data)?);
        }
        if let Some(path) = self.previous_secret_key_file.or(file.previous_secret_key_file) {
            if config.secret_key.is_none() {
                return Err("--previous-secret-key-file needs --secret-key-file with the new key".to_owned());
            }
            config.previous_secret_key = Some(Secret::read_for("--previous-secret-key-file", &path)?);
        }
        config.outgoing.ca_file = self.ca_file.or(file.ca_file);
        match self.requests.or(file.requests) {
            Some(0) => return Err("invalid --outgoing-requests `0`: must be larger than 0".to_owned()),
            Some(requests) => config.outgoing.requests = requests,
            None => {}
        }
        Ok(())
    }
}

pub(crate) fn read_key(path: &Path, data: &Path) -> Result<Secret, String> {
    if let (Ok(key), Ok(data)) = (path.canonicalize(), data.canonicalize())
        && key.starts_with(data)
    {
        return Err(format!(
            "--secret-key-file {} is inside the data directory, so every backup would contain both the secrets and \
             their key: move it elsewhere",
            path.display()
        ));
    }
    Secret::read_for("--secret-key-file", path)
}
