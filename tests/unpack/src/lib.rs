//! Unpacks `.tar.xz` files. Every Linux has `tar`, but not every one has `xz`.
//!
//! This is a crate so that it can be optimized: the decoder is generic, and the fixtures have 800 MB, mostly unused log space.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// Extracts `archive` into an existing directory. The files get the current user and time.
pub fn unpack(archive: &Path, directory: &Path) -> io::Result<()> {
    let mut bytes = Vec::new();
    lzma_rs::xz_decompress(&mut BufReader::new(File::open(archive)?), &mut bytes).map_err(io::Error::other)?;
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xmf", "-"]).current_dir(directory);
    let mut tar = tar.stdin(Stdio::piped()).spawn()?;
    let written = tar.stdin.take().expect("it is piped").write_all(&bytes);
    match tar.wait()? {
        status if status.success() => written,
        status => Err(io::Error::other(format!("tar failed ({status})"))),
    }
}
