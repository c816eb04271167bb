//! Sizes and measurements of `cargo xtask soak`, which ordinary runs don't have.
//!
//! An ordinary run of the tests has no assertion on time, memory or rate: it has to hold on any machine, however busy.
//! Soak runs on a machine that is left alone.
//!
//! The soak has no list of tests. It first runs all of them concurrently, in a survey. A test that calls [`is_on`],
//! [`or`] or [`measured`] during the survey registers itself and behaves as in an ordinary run. The soak then runs each
//! registered test alone, at its full size and with its assertions.

use std::path::Path;

/// Names the directory in which tests register, during the survey only.
const SURVEY: &str = "GRANARY_SOAK_SURVEY";

/// Whether this test runs at its soak size, alone on the machine.
pub fn is_on() -> bool {
    if let Some(directory) = std::env::var_os(SURVEY) {
        register(Path::new(&directory));
        return false;
    }
    is_requested()
}

/// A size: the small one in an ordinary run, the large one in soak.
pub fn or<T>(small: T, large: T) -> T {
    if is_on() { large } else { small }
}

/// Prints a figure; in soak also asserts that it `holds`.
#[track_caller]
pub fn measured(figure: &str, holds: bool) {
    println!("measured: {figure}");
    // Evaluated first, so that a test also registers when its figure holds.
    let is_asserted = is_on();
    assert!(holds || !is_asserted, "{figure}");
}

/// Whether this is any part of a soak, including the survey. Does not register the test.
pub(crate) fn is_requested() -> bool {
    std::env::var_os("GRANARY_SOAK").is_some()
}

/// Creates the empty file `BINARY_ID/TEST_NAME`.
fn register(directory: &Path) {
    let [binary, test] =
        ["NEXTEST_BINARY_ID", "NEXTEST_TEST_NAME"].map(|name| std::env::var(name).expect("nextest runs the survey"));
    // The ID of a binary target's tests contains a slash.
    let directory = directory.join(binary.replace('/', "+"));
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join(test), "").unwrap();
}
