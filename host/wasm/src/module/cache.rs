//! Compiled code on the disk, with what its module says of itself, so that a restart neither compiles nor asks guests.
//!
//! Machine code is trusted like the host's own: who can put a file here could run anything in the host. So each file
//! carries a keyed hash under a key that only this host's user can read. A file that doesn't match is compiled anew.
//!
//! The name of a file is the hash of all that its content depends on. For machine code that is the wasm which this
//! release makes of the module, and everything that shapes the code: engine, settings, CPU. That wasm has no data, so
//! scripts that differ only in their interpreter's memory share a file. A description depends on the uploaded module too.
#![allow(
    unsafe_code,
    reason = "loads machine code that this host compiled itself, checked by a keyed hash"
)]

use std::ffi::OsStr;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use granary_base::clock::wall;
use granary_core::id::ModuleHash;
use tempfile::NamedTempFile;

use super::ModuleError;

/// The first bytes of a file, before the keyed hash.
const MAGIC: &[u8; 8] = b"granary\x04";
const HEAD: usize = MAGIC.len() + blake3::OUT_LEN;
/// The extensions of the two kinds of file.
const CODE: &str = "code";
const DESCRIPTION: &str = "description";
/// The extension of a file that is being written, or was when its host was killed.
const PARTIAL: &str = "new";

/// What the cache has of a module.
pub(crate) struct Kept {
    pub(crate) code: wasmtime::Module,
    /// The bytes that `code` was loaded from.
    pub(crate) machine_code: Vec<u8>,
    /// The module's description, if it was asked for one.
    pub(crate) document: Option<Vec<u8>>,
}

/// The folder of compiled modules.
#[derive(Debug)]
pub(crate) struct Cache {
    folder: PathBuf,
    key: [u8; blake3::KEY_LEN],
    limit: u64,
}

impl Cache {
    /// Opens or makes the folder and its key.
    pub(crate) fn open(folder: &Path, limit: u64) -> io::Result<Cache> {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700))?;
        let path = folder.join("key");
        let key = match Cache::read_key(&path)? {
            Some(key) => key,
            None => Cache::make_key(&path)?,
        };
        Ok(Cache {
            folder: folder.to_owned(),
            key,
            limit,
        })
    }

    /// The key, if it's whole and nobody but this host's user could have read or written it. Files that another key
    /// signed are compiled anew.
    fn read_key(path: &Path) -> io::Result<Option<[u8; blake3::KEY_LEN]>> {
        // A link could lead to a file whose content somebody else knows.
        let opened = fs::OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(path);
        let file = match opened {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.raw_os_error() == Some(libc::ELOOP) => {
                tracing::warn!(file = %path.display(), "the module cache key is a symlink; generating a new key");
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let facts = file.metadata()?;
        let is_own = facts.is_file() && facts.uid() == rustix::process::geteuid().as_raw();
        if !is_own || facts.mode() & 0o777 != 0o600 {
            tracing::warn!(
                file = %path.display(), mode = format!("{:o}", facts.mode() & 0o777), owner = facts.uid(),
                "the module cache key must be a file owned by this user with mode 600; generating a new key"
            );
            return Ok(None);
        }
        let mut key = Vec::new();
        // A crash may have left half a key.
        file.take(blake3::KEY_LEN as u64 + 1).read_to_end(&mut key)?;
        Ok(key.try_into().ok())
    }

    fn make_key(path: &Path) -> io::Result<[u8; blake3::KEY_LEN]> {
        let mut key = [0; blake3::KEY_LEN];
        getrandom::fill(&mut key).map_err(|error| io::Error::other(error.to_string()))?;
        let mut file = Cache::partial(path)?;
        file.write_all(&key)?;
        // Another host may have been first, and already signs with its key.
        if let Err(refused) = file.persist_noclobber(path) {
            if let Some(theirs) = Cache::read_key(path)? {
                return Ok(theirs);
            }
            refused.file.persist(path)?;
        }
        Ok(key)
    }

    /// A new file with mode 600 that is to become `path`. Its name is random, because hosts in different containers may
    /// share a directory and a process ID.
    fn partial(path: &Path) -> io::Result<NamedTempFile> {
        NamedTempFile::with_suffix_in(format!(".{PARTIAL}"), path.parent().unwrap_or(path))
    }

    /// The compiled `wasm` and perhaps the description of `module`, if whole files hold them.
    pub(crate) fn load(&self, engine: &wasmtime::Engine, module: &ModuleHash, wasm: &[u8]) -> Option<Kept> {
        let file = name(engine, wasm, None);
        let machine_code = self.read(&file)?;
        let code = loaded(engine, &machine_code).inspect_err(|error| {
            tracing::warn!(file = %self.folder.join(&file).display(), %error, "cannot load a cached module; recompiling");
        });
        Some(Kept {
            code: code.ok()?,
            machine_code,
            document: self.read(&name(engine, wasm, Some(module))),
        })
    }

    /// The bytes of the compiled `wasm`, if a whole file holds them.
    pub(crate) fn code(&self, engine: &wasmtime::Engine, wasm: &[u8]) -> Option<Vec<u8>> {
        self.read(&name(engine, wasm, None))
    }

    /// Keeps the code that [`machine_code`] made of `wasm`. Best effort: without it the next start compiles.
    pub(crate) fn store_code(&self, engine: &wasmtime::Engine, wasm: &[u8], code: &[u8]) {
        self.store(&name(engine, wasm, None), code);
    }

    /// Keeps the description of the module that became `wasm`. Best effort.
    pub(crate) fn store_document(&self, engine: &wasmtime::Engine, module: &ModuleHash, wasm: &[u8], document: &[u8]) {
        self.store(&name(engine, wasm, Some(module)), document);
    }

    fn store(&self, name: &str, content: &[u8]) {
        if let Err(error) = self.write(name, content).and_then(|()| self.prune()) {
            tracing::warn!(folder = %self.folder.display(), %error, "cannot cache a compiled module");
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.folder.join(name);
        let mut file = Cache::partial(&path)?;
        file.write_all(MAGIC)?;
        file.write_all(self.sign(name, content).as_bytes())?;
        file.write_all(content)?;
        file.persist(path)?;
        Ok(())
    }

    /// The content of a file, if its bytes are the ones that were written.
    fn read(&self, name: &str) -> Option<Vec<u8>> {
        let path = self.folder.join(name);
        let mut bytes = fs::read(&path).ok()?;
        // blake3's hashes compare in constant time.
        let is_whole = bytes
            .split_at_checked(HEAD)
            .is_some_and(|(head, content)| head.starts_with(MAGIC) && self.sign(name, content) == head[MAGIC.len()..]);
        if !is_whole {
            tracing::warn!(file = %path.display(), "a cached module is corrupt; recompiling");
            return None;
        }
        // The time of the last use decides what goes first. Best effort.
        let _ = fs::File::options()
            .append(true)
            .open(&path)
            .and_then(|file| file.set_modified(wall()));
        bytes.drain(..HEAD);
        Some(bytes)
    }

    /// Removes the files that were used longest ago until the rest fits the limit.
    fn prune(&self) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let is_ours = |kind: &OsStr| [CODE, DESCRIPTION, PARTIAL].iter().any(|ours| kind == *ours);
            if entry.path().extension().is_some_and(is_ours)
                && let Some(facts) = unless_gone(entry.metadata())?
            {
                files.push((facts.modified()?, facts.len(), entry.path()));
            }
        }
        files.sort();
        let mut total: u64 = files.iter().map(|(_, len, _)| len).sum();
        // The newest stays, however large it is.
        for (_, len, path) in files.iter().rev().skip(1).rev() {
            if total <= self.limit {
                break;
            }
            unless_gone(fs::remove_file(path))?;
            total -= len;
        }
        Ok(())
    }

    /// The keyed hash of a file. Covers the name, too: a good file under another's name is not good.
    fn sign(&self, name: &str, content: &[u8]) -> blake3::Hash {
        let mut hash = blake3::Hasher::new_keyed(&self.key);
        hash.update(name.as_bytes()).update(content).finalize()
    }
}

/// Another host that shares the directory may have renamed or removed a file.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The file name for the code that `engine` compiles from `wasm`, or for the description of a module with that code.
fn name(engine: &wasmtime::Engine, wasm: &[u8], described: Option<&ModuleHash>) -> String {
    let mut settings = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut settings);
    // Guests write descriptions, so no name of one may ever be that of machine code.
    let (context, extension) = match described {
        None => ("granary 2026 machine code", CODE),
        Some(_) => ("granary 2026 module description", DESCRIPTION),
    };
    let mut hash = blake3::Hasher::new_derive_key(context);
    hash.update(&settings.finish().to_le_bytes()).update(wasm);
    if let Some(module) = described {
        hash.update(&module.0);
    }
    format!("{}.{extension}", hash.finalize().to_hex())
}

/// Compiles `wasm`. Takes seconds for large modules.
pub(crate) fn machine_code(engine: &wasmtime::Engine, wasm: &[u8]) -> Result<Vec<u8>, ModuleError> {
    engine
        .precompile_module(wasm)
        .map_err(|error| ModuleError::Compile(format!("{error:#}")))
}

/// Loads code that [`machine_code`] made, in this process or in a child of it.
pub(crate) fn loaded(engine: &wasmtime::Engine, code: &[u8]) -> Result<wasmtime::Module, ModuleError> {
    // SAFETY: `code` is the output of the engine's own compiler. Either `machine_code` has just returned it, here or in
    // a child process of this binary over its pipe. Or it's unchanged since `Cache::store_code` signed it under this host's
    // key.
    unsafe { wasmtime::Module::deserialize(engine, code) }.map_err(|error| ModuleError::Host(format!("{error:#}")))
}
