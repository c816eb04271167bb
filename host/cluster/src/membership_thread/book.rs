//! Addresses of all hosts, kept in a file, so that a host that starts again finds the others without a seed.
//!
//! The file is a hint: nothing is lost when it can't be written. A thread that nobody waits for writes it: on the
//! membership thread, a disk that stands still would make this host look dead.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use granary_core::id::HostId;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Name of the file in the cluster's folder.
const FILE: &str = "hosts";

/// The addresses of other hosts, kept in a file for the next start.
pub(super) struct Book {
    folder: PathBuf,
    hosts: BTreeMap<HostId, SocketAddr>,
    /// Whether `hosts` has changed since the last write began.
    has_news: bool,
    /// The runtime that writes the file.
    runtime: Handle,
    writing: Option<JoinHandle<()>>,
}

impl Book {
    /// Opens the book in a cluster's folder.
    pub(super) fn open(folder: PathBuf, runtime: Handle) -> Book {
        Book {
            hosts: read_book(&folder).into_iter().collect(),
            folder,
            has_news: false,
            runtime,
            writing: None,
        }
    }

    /// Returns all hosts and their addresses.
    pub(super) fn hosts(&self) -> Vec<(HostId, SocketAddr)> {
        self.hosts.iter().map(|(host, address)| (*host, *address)).collect()
    }

    /// Notes a host's address. Returns whether that's news.
    pub(super) fn note(&mut self, host: HostId, address: SocketAddr) -> bool {
        let is_news = self.hosts.insert(host, address) != Some(address);
        self.has_news |= is_news;
        is_news
    }

    /// Writes news to the file, without hosts that aren't needed any more. While an earlier write runs, news waits for
    /// the next call.
    pub(super) fn write(&mut self, is_needed: impl Fn(HostId) -> bool) {
        let is_writing = self.writing.as_ref().is_some_and(|writing| !writing.is_finished());
        if !self.has_news || is_writing {
            return;
        }
        self.has_news = false;
        self.hosts.retain(|host, _| is_needed(*host));
        let (folder, hosts) = (self.folder.clone(), self.hosts());
        self.writing = Some(self.runtime.spawn_blocking(move || {
            if let Err(error) = keep_book(&folder, hosts.into_iter()) {
                tracing::warn!(%error, "cannot save peer addresses to cluster/hosts");
            }
        }));
    }
}

/// Writes the addresses of hosts to the file.
pub(in super::super) fn keep_book(
    folder: &Path,
    hosts: impl Iterator<Item = (HostId, SocketAddr)>,
) -> std::io::Result<()> {
    let text: String = hosts.map(|(host, address)| format!("{host} {address}\n")).collect();
    let (book, new) = (folder.join(FILE), folder.join(FILE).with_extension("new"));
    std::fs::write(&new, text)?;
    std::fs::rename(&new, &book)
}

/// Reads the addresses of hosts from the file.
pub(in super::super) fn read_book(folder: &Path) -> Vec<(HostId, SocketAddr)> {
    let text = std::fs::read_to_string(folder.join(FILE)).unwrap_or_default();
    let entry = |line: &str| {
        let (host, address) = line.split_once(' ')?;
        Some((host.parse().ok()?, address.parse().ok()?))
    };
    text.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(n: u8) -> (HostId, SocketAddr) {
        (HostId([n; 16]), SocketAddr::from(([10, 0, 0, n], 7778)))
    }

    #[tokio::test]
    async fn the_file_has_the_hosts_that_are_needed() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Book::open(folder.path().to_owned(), Handle::current());
        let mut book = open();
        for n in 1..=3 {
            let (host, address) = seen(n);
            assert!(book.note(host, address) && !book.note(host, address));
        }
        book.write(|_| true);
        book.writing.take().unwrap().await.unwrap();
        let mut book = open();
        assert_eq!(book.hosts(), [seen(1), seen(2), seen(3)]);
        book.write(|_| true);
        assert!(book.writing.is_none(), "there's no news");
        let (host, address) = seen(4);
        book.note(host, address);
        book.write(|host| host != seen(2).0);
        book.writing.take().unwrap().await.unwrap();
        assert_eq!(read_book(folder.path()), [seen(1), seen(3), seen(4)]);
    }
}
