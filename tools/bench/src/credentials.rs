//! The files, flags and tokens for a host that authenticates a service and end users.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use tempfile::TempDir;

use crate::Outcome;

/// A service token with all scopes.
pub(crate) const SERVICE_TOKEN: &str = "the-token-of-the-benchmark";
const SECRET: &str = "the-secret-that-signs-the-tokens-of-users";

/// A host's token file and HMAC secret, which are deleted when this is dropped.
pub(crate) struct Credentials(TempDir);

impl Credentials {
    pub(crate) fn write() -> Outcome<Credentials> {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("tokens"), format!("bench {SERVICE_TOKEN} admin"))?;
        std::fs::write(folder.path().join("secret"), SECRET)?;
        Ok(Credentials(folder))
    }

    /// The flags of `granary up`.
    pub(crate) fn flags(&self) -> [String; 4] {
        let folder = self.0.path().display();
        [
            format!("--token-file={folder}/tokens"),
            format!("--users-secret-file={folder}/secret"),
            "--users-issuer=bench".to_owned(),
            "--users-audience=bench".to_owned(),
        ]
    }
}

/// An end user's JWT, valid for a day.
pub(crate) fn user_token(subject: &str) -> Outcome<String> {
    let expires = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 86_400;
    let header = base64_url(json!({"alg": "HS256"}).to_string().as_bytes())?;
    let claims = json!({"iss": "bench", "aud": "bench", "sub": subject, "exp": expires});
    let message = format!("{header}.{}", base64_url(claims.to_string().as_bytes())?);
    let signature = openssl(&["dgst", "-sha256", "-binary", "-hmac", SECRET], message.as_bytes())?;
    Ok(format!("{message}.{}", base64_url(&signature)?))
}

fn base64_url(bytes: &[u8]) -> Outcome<String> {
    let text = String::from_utf8(openssl(&["base64", "-A"], bytes)?)?;
    Ok(text.trim_end_matches(['=', '\n']).replace('+', "-").replace('/', "_"))
}

fn openssl(args: &[&str], input: &[u8]) -> Outcome<Vec<u8>> {
    let mut command = Command::new("openssl");
    let child = command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("cannot run openssl, which signs a user's token: {error}"))?;
    child.stdin.take().ok_or("openssl has no input")?.write_all(input)?;
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(format!("openssl {}: {}", args[0], output.status).into()),
    }
}
