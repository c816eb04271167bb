//! Disables the round-trip check in modules compiled with the Rust SDK of release 8bdc53f. Stored grains that are still
//! on such a module need this to be upgraded.
//!
//! That SDK refuses to save a state whose encoding is not canonical, and a compiled module cannot be rebuilt without
//! losing its grains' memories. Its check compares digests, all of which pass through one hash function. Replacing that
//! function's last multiplier with zero makes all digests equal. Only a constant in the code changes, so the patched
//! module runs on the original's memory. The constants are matched instead of a name, which inlining or stripping removes.

use wasmparser::{Parser, Payload};

/// Part of that SDK's error message when a state changes in a round trip.
pub const FAILED_SAVE_CHECK: &str = " would be another when read from ";

/// `i64.extend_i32_u; i64.const 0x9e3779b97f4a7c15; i64.mul`: how the hash function mixes in a length. It tells that
/// function from other users of SplitMix64's constants, such as random number generators.
const MIX_LENGTH: &[u8] = b"\xad\x42\x95\xf8\xa9\xfa\x97\xb7\xde\x9b\x9e\x7f\x7e";
/// `i64.const 0x94d049bb133111eb; i64.mul`.
const MULTIPLY: &[u8] = b"\x42\xeb\xa3\xc4\x99\xb1\xb7\x92\xe8\x94\x7f\x7e";
/// `i64.const 0; i64.mul`, padded to the same length.
const MULTIPLY_BY_ZERO: &[u8] = b"\x42\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00\x7e";

/// Returns a valid `module` with its check disabled, or `None` if it has no such check or the check cannot be found.
pub fn without_save_check(module: &[u8]) -> Option<Vec<u8>> {
    positions(module, FAILED_SAVE_CHECK.as_bytes()).next()?;
    let mut patched = module.to_vec();
    for payload in Parser::new(0).parse_all(module) {
        let Payload::CodeSectionEntry(function) = payload.ok()? else {
            continue;
        };
        let (start, code) = (function.range().start as usize, function.as_bytes());
        if positions(code, MIX_LENGTH).next().is_some() {
            for at in positions(code, MULTIPLY) {
                patched[start + at..][..MULTIPLY.len()].copy_from_slice(MULTIPLY_BY_ZERO);
            }
        }
    }
    (patched != module).then_some(patched)
}

fn positions(bytes: &[u8], pattern: &[u8]) -> impl Iterator<Item = usize> {
    let windows = bytes.windows(pattern.len()).enumerate();
    windows.filter_map(move |(at, window)| (window == pattern).then_some(at))
}
