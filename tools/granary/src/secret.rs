//! `granary secret`: credentials that the host inserts into a type's outgoing requests.
//!
//! The value is never an argument, where the shell's history and `ps` would show it.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use granary_api::config::{self, SecretRequest};
use granary_host::text_file;
use granary_host::type_config::CRYPTO_ORIGIN;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::Failure;
use crate::output::{Format, note, note_part, out};
use crate::type_config::OfType;

/// Above the host's limit, which then gives the error. Stops an endless input.
const READ_LIMIT: u64 = 128 << 10;

#[derive(Debug, Subcommand)]
pub(crate) enum Secret {
    /// Set a secret from standard input or a file. It cannot be read back
    #[command(group = clap::ArgGroup::new("use").args(["origin", "crypto"]).required(true))]
    Set {
        #[command(flatten)]
        of: OfType,
        /// Name that the guest refers to
        name: String,
        /// The only origin that the secret is sent to, for example `https://api.example.com`
        #[arg(long)]
        origin: Option<String>,
        /// A part of a request that it may be sent in: `header:NAME`, `basic`, `path`, `query:NAME` or `form:NAME`. Repeatable
        #[arg(long = "in", value_name = "PLACE", conflicts_with = "crypto")]
        place: Vec<String>,
        /// Make it a key for webhooks and `crypto.subtle` instead, which is never sent
        #[arg(long)]
        crypto: bool,
        /// Decode the value, for a binary key
        #[arg(long, conflicts_with = "origin", value_parser = ["base64", "hex"])]
        encoding: Option<String>,
        /// Read the value from this file instead of standard input
        #[arg(long)]
        file: Option<PathBuf>,
        /// Accept that existing secrets were encrypted with another --secret-key-file
        #[arg(long)]
        new_key: bool,
    },
    /// List a type's secrets, without their values
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        of: OfType,
        #[command(flatten)]
        format: Format,
    },
    /// Remove a secret
    #[command(alias = "remove")]
    Rm {
        #[command(flatten)]
        of: OfType,
        /// Name of the secret
        name: String,
    },
}

impl Secret {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Secret::Set {
                of,
                name,
                origin,
                place,
                crypto,
                encoding,
                file,
                new_key,
            } => {
                let value = read(file.as_deref())?;
                let origin = origin.unwrap_or_else(|| CRYPTO_ORIGIN.to_owned());
                let request = SecretRequest {
                    value,
                    origin,
                    place: (!place.is_empty()).then(|| place.join(" ")),
                    encoding,
                    new_key,
                };
                let config = of.put("secrets", &name, &request)?;
                let origin = config.secrets.get(&name).map_or(&request.origin, |set| &set.origin);
                out!("set {name} for {origin}");
                if !crypto && !config.origins.contains_key(origin) {
                    note!(
                        "note: the origin is not allowed yet: run `granary origin allow {} {origin}`, with --private if \
                         its address is private",
                        of.kind
                    );
                }
                Ok(())
            }
            Secret::Ls { of, format } => of.list("secrets", format, |config| config.secrets.iter().map(line).collect()),
            Secret::Rm { of, name } => of.remove("secrets", &name),
        }
    }
}

fn line((name, secret): (&String, &config::Secret)) -> String {
    let origin = match secret.place.as_ref().or(secret.encoding.as_ref()) {
        Some(detail) => format!("{} {detail}", secret.origin),
        None => secret.origin.clone(),
    };
    match &secret.problem {
        Some(problem) => format!("{name}  {origin}  (cannot be decrypted: {problem})"),
        None => format!("{name}  {origin}"),
    }
}

/// Reads the value without the whitespace around it, which a header could not carry.
fn read(file: Option<&Path>) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = match file {
        Some(path) => File::open(path).and_then(|file| file.take(READ_LIMIT).read_to_end(&mut bytes)),
        None if io::stdin().is_terminal() => prompt(&mut bytes),
        None => io::stdin().take(READ_LIMIT).read_to_end(&mut bytes),
    };
    let source = file.map_or("standard input".to_owned(), |path| path.display().to_string());
    let text = read
        .map_err(|error| error.to_string())
        .and_then(|_| text_file::decode(&bytes));
    let text = text.map_err(|error| Failure::Usage(format!("cannot read the secret from {source}: {error}")))?;
    Ok(text.trim().to_owned())
}

/// Reads a line from the terminal without showing it.
fn prompt(bytes: &mut Vec<u8>) -> io::Result<usize> {
    let visible = tcgetattr(io::stdin())?;
    let mut hidden = visible.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    note_part!("Secret: ");
    let read = io::stdin().lock().take(READ_LIMIT).read_until(b'\n', bytes);
    tcsetattr(io::stdin(), OptionalActions::Now, &visible)?;
    read
}
