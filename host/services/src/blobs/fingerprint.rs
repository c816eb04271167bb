//! What the fingerprints of a data directory and of a database are made of.
//!
//! **Not here:** how they are compared (`granary_grain::blobs::fingerprint`).

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use granary_grain::blobs::fingerprint::Fingerprint;
use granary_storage::StoreIdentity;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::store::BlobConfig;

pub(super) fn of_directory(config: &BlobConfig) -> io::Result<Fingerprint> {
    let (path, directory) = (config.data.canonicalize()?, fs::metadata(&config.data)?);
    // The creation time tells a directory from one that has taken over its inode. Not every file system has it.
    let created = directory
        .created()
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    let file = format!("{} {}", directory.ino(), created.unwrap_or_default().as_nanos());
    let address = hash(&[&machine(), &path.to_string_lossy(), &file]);
    let instance = if has_own_store(config) {
        // Equal for every copy that has brought its store along, but not for one that is pointed at this store.
        0
    } else {
        // A device's number may change with a reboot, but until then it tells a file system from its snapshot.
        fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .map_or(address, |boot| hash(&[&boot, &directory.dev().to_string(), &file]))
    };
    Ok(Fingerprint { address, instance })
}

/// The address includes the machine, because a name like `localhost` or `db` is another server elsewhere.
pub(super) fn of_database(location: &str, identity: &StoreIdentity) -> Fingerprint {
    Fingerprint {
        address: hash(&[&machine(), location, &identity.origin]),
        instance: hash(&[&identity.started, &identity.origin]),
    }
}

/// Whether the store is the default one, and neither a link nor a mount, which a copy could share.
fn has_own_store(config: &BlobConfig) -> bool {
    let is_mount = |it: rustix::fs::Statx| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    !config.is_shared
        && !Path::new(&config.url).is_symlink()
        && !statx(CWD, &config.url, AtFlags::empty(), StatxFlags::empty()).is_ok_and(is_mount)
}

/// A clone of a virtual machine often keeps the ID, and a container has none.
fn machine() -> String {
    let files = ["/etc/machine-id", "/proc/sys/kernel/hostname", "/etc/hosts"];
    let [id, name, hosts] = files.map(|it| fs::read_to_string(it).unwrap_or_default());
    format!("{} {}", id.trim(), qualified(name.trim(), &hosts))
}

/// The name with its domain, if `/etc/hosts` has that. It tells pods of different namespaces apart.
fn qualified<'a>(name: &'a str, hosts: &'a str) -> &'a str {
    let is_qualified = |word: &&str| word.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    hosts.split_whitespace().find(is_qualified).unwrap_or(name)
}

fn hash(parts: &[&str]) -> u64 {
    let hash = blake3::hash(parts.join("\0").as_bytes());
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without a `store`, the host has the default one.
    fn of(data: &Path, store: Option<&Path>) -> Fingerprint {
        fs::create_dir_all(data).unwrap();
        let config = BlobConfig {
            url: store.unwrap_or(&data.join("blobs")).to_str().unwrap().to_owned(),
            options: granary_archive::Options::default(),
            retention: BlobConfig::RETENTION,
            is_shared: store.is_some(),
            data: data.to_owned(),
        };
        of_directory(&config).unwrap()
    }

    /// Whether the addresses are equal, and whether the instances are.
    fn same(one: Fingerprint, other: Fingerprint) -> (bool, bool) {
        (one.address == other.address, one.instance == other.instance)
    }

    #[test]
    fn a_renamed_directory_is_the_same_and_its_replacement_is_not() {
        let root = tempfile::tempdir().unwrap();
        let [data, renamed, store] = ["data", "renamed", "store"].map(|name| root.path().join(name));
        let of = |data| of(data, Some(&store));
        let original = of(&data);
        fs::write(data.join("file"), "").unwrap();
        assert_eq!(same(original, of(&data)), (true, true));
        fs::rename(&data, &renamed).unwrap();
        assert_eq!(same(original, of(&renamed)), (false, true));
        assert_eq!(same(original, of(&data)), (false, false));
    }

    #[test]
    fn a_copy_passes_only_if_it_has_brought_the_default_store_along() {
        let root = tempfile::tempdir().unwrap();
        let [data, copy, store] = ["data", "copy", "data/blobs"].map(|name| root.path().join(name));
        let original = of(&data, None);
        assert_eq!(same(original, of(&copy, None)), (false, true));
        assert_eq!(same(original, of(&data, Some(&store))), (true, false));
        assert_eq!(same(original, of(&copy, Some(&store))), (false, false));
        std::os::unix::fs::symlink(&store, copy.join("blobs")).unwrap();
        assert_eq!(same(original, of(&copy, None)), (false, false));
    }

    #[test]
    fn a_pod_is_named_with_its_namespace() {
        let hosts = "127.0.0.1\tlocalhost\n10.1.0.7\tgranary-1.granary.shop.svc.cluster.local\tgranary-1\n";
        assert_eq!(
            qualified("granary-1", hosts),
            "granary-1.granary.shop.svc.cluster.local"
        );
        assert_eq!(qualified("granary", hosts), "granary");
    }

    #[test]
    fn a_database_may_change_either_its_address_or_its_server() {
        let of = |location, origin: &str, started: &str| {
            let (origin, started) = (origin.to_owned(), started.to_owned());
            of_database(location, &StoreIdentity { origin, started })
        };
        let original = of("db", "1", "noon");
        assert_eq!(same(original, of("db", "1", "night")), (true, false), "restarted");
        assert_eq!(
            same(original, of("pooler", "1", "noon")),
            (false, true),
            "another route"
        );
        assert_eq!(
            same(original, of("staging", "1", "night")),
            (false, false),
            "a snapshot"
        );
        assert_eq!(same(original, of("db", "2", "noon")), (false, false), "a dump");
    }
}
