//! The release of Granary that a host runs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A release's major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReleaseNumber(pub u16, pub u16, pub u16);

impl ReleaseNumber {
    /// This binary's release.
    pub const OWN: ReleaseNumber = ReleaseNumber(
        number(env!("CARGO_PKG_VERSION_MAJOR")),
        number(env!("CARGO_PKG_VERSION_MINOR")),
        number(env!("CARGO_PKG_VERSION_PATCH")),
    );
}

impl fmt::Display for ReleaseNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

const fn number(digits: &str) -> u16 {
    match u16::from_str_radix(digits, 10) {
        Ok(number) => number,
        Err(_) => panic!("cargo gives numbers"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_release_is_that_of_the_package() {
        assert_eq!(ReleaseNumber::OWN.to_string(), env!("CARGO_PKG_VERSION"));
    }
}
