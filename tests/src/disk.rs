//! Faults of a real host's disk: calls that are slow or hang, and noise in the sectors that a power cut has interrupted.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::seed::Random;
use crate::{Host, built};

/// A sync that takes this long has hung.
pub const HUNG: Duration = Duration::from_secs(1_000_000);
/// The unit in which a disk writes.
pub const SECTOR: usize = 4096;

/// Lets [`slow_down`] work on a host from its next start on.
pub fn prepare(host: &mut Host) {
    preload(host, "slow_disk", "SLOW_DISK");
}

/// Like [`prepare`], but [`slow_down`] then delays `calls`, which is `sync`, `read` or `write`.
pub fn prepare_calls(host: &mut Host, calls: &'static str) {
    prepare(host);
    host.set_variable("SLOW_DISK_CALLS", calls);
}

/// Lets [`cut_power`] work on a host from its next start on.
pub fn prepare_power_cuts(host: &mut Host) {
    preload(host, "power_cut", "POWER_CUT");
    let data = host.data().canonicalize().unwrap();
    host.set_variable("POWER_CUT_DATA", data.display().to_string().leak());
}

/// Compiles `NAME.c` for a host. `variable` tells the library where its settings are.
fn preload(host: &mut Host, name: &str, variable: &'static str) {
    let settings = host.scratch().join(name);
    let library = settings.with_extension("so");
    let mut compiler = Command::new("cc");
    compiler
        .args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(&library);
    compiler.arg(built::repository().join(format!("tests/src/{name}.c")));
    assert!(compiler.status().unwrap().success(), "{compiler:?}");
    host.set_variable("LD_PRELOAD", library.display().to_string().leak());
    host.set_variable(variable, settings.display().to_string().leak());
}

/// Writes a library's settings: a number, and a path of the data directory.
fn set(host: &Host, name: &str, number: u128, below: &str) {
    let settings = host.scratch().join(name);
    let (new, prefix) = (settings.with_extension("new"), host.data().canonicalize().unwrap());
    fs::write(&new, format!("{number}\n{}\n", prefix.join(below).display())).unwrap();
    fs::rename(new, settings).unwrap();
}

/// Ends a host at its next sync below a path of the data directory, with noise in sectors that are not yet durable.
pub fn cut_power(host: &Host, below: &str, random: &mut Random) {
    set(host, "power_cut", random.below(1 << 31).into(), below);
}

/// Ends [`cut_power`].
pub fn restore_power(host: &Host) {
    fs::remove_file(host.scratch().join("power_cut")).unwrap();
}

/// Makes each sync below a path of the data directory take so long, also those that are waiting.
pub fn slow_down(host: &Host, below: &str, delay: Duration) {
    set(host, "slow_disk", delay.as_millis(), below);
}

/// Ends [`slow_down`].
pub fn heal(host: &Host) {
    slow_down(host, "", Duration::ZERO);
}

/// Leaves noise in the sectors that the next appends of a killed host would have written.
pub fn garble_next_sectors(host: &Host, random: &mut Random) {
    let segment = host.fullest_segment();
    let used = fs::read(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    garble(&segment, used.next_multiple_of(SECTOR), random);
    let data = host.data();
    let files = ["copy", "images"].map(|name| fs::read_dir(data.join(name)).unwrap());
    let files = files
        .into_iter()
        .filter_map(|files| files.map(|file| file.unwrap().path()).max());
    for path in files.chain([data.join("cluster/journal")]) {
        // A file that does not end with a sector loses its last bytes.
        if let Ok(file) = path.metadata() {
            garble(&path, file.len() as usize / SECTOR * SECTOR, random);
        }
    }
}

/// Fills the sector at `offset` with noise.
pub fn garble(path: &Path, offset: usize, random: &mut Random) {
    let noise: Vec<u8> = (0..SECTOR).map(|_| random.bits() as u8).collect();
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&noise, offset as u64).unwrap();
}
