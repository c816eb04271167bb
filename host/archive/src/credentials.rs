//! Credentials in a file that another program renews, as it must with a session token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use granary_base::text_file;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

impl CredentialsFile {
    /// Fails if the file has no credentials now.
    pub(crate) fn open(path: &Path, profile: &str) -> Result<CredentialsFile, String> {
        let file = CredentialsFile {
            path: path.to_owned(),
            profile: profile.to_owned(),
        };
        file.read().map(|_| file)
    }

    fn read(&self) -> Result<AwsCredential, String> {
        let (path, profile) = (self.path.display(), &self.profile);
        let text = text_file::read(&self.path)
            .map_err(|error| format!("cannot read AWS_SHARED_CREDENTIALS_FILE {path}: {error}"))?;
        parse(&text, profile).ok_or_else(|| format!("{path} has no valid access key in the profile [{profile}]"))
    }
}

pub(crate) fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let heading = format!("[{profile}]");
    let section = text.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
    let pairs = section
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='));
    let value = |name: &str| {
        let (_, value) = pairs.clone().find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
        // The library panics on a value that cannot be a header.
        Some(value.trim().to_owned())
            .filter(|value| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()))
    };
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.read().map(Arc::new).map_err(|why| object_store::Error::Generic {
            store: "S3",
            source: why.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_renewed_token_is_used_for_the_next_request() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let write = |token: &str| {
            let keys = "aws_access_key_id = id\r\naws_secret_access_key=se=cret\r\n";
            std::fs::write(
                &path,
                format!("[default]\n# none\n[app]\n{keys}aws_session_token = {token}\n"),
            )
            .unwrap();
        };
        write("first");
        assert!(
            CredentialsFile::open(&path, "default")
                .unwrap_err()
                .contains("[default]")
        );
        let file = CredentialsFile::open(&path, "app").unwrap();
        write("second");
        let read = file.get_credential().await.unwrap();
        assert_eq!((&*read.secret_key, read.token.as_deref()), ("se=cret", Some("second")));
    }
}
