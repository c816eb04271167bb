//! Guests against the engine. Modules in text, hostile ones, state over restarts.

mod bounds;
mod cache;
mod calls;
mod command;
mod component;
mod guest;
mod hostile;
mod initialize;
mod modules;
mod pool;
mod shared_cache;
mod state;
mod typed;
mod wasi;

/// Whether the mapping that contains `address` has the flag that `MADV_DONTDUMP` sets.
pub(crate) fn is_excluded_from_dumps(address: *const u8) -> bool {
    let contains = |line: &str| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        Some(range.contains(&address.addr()))
    };
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let mut lines = maps.lines().skip_while(|line| contains(line) != Some(true));
    let flags = lines.find_map(|line| line.strip_prefix("VmFlags:")).unwrap();
    flags.split_whitespace().any(|flag| flag == "dd")
}
