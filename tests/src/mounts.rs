//! A host's listener for the application, and what is mounted there.

use std::net::SocketAddr;

use crate::{Host, cli};

/// The flags of a host with that listener.
pub const APP: [&str; 2] = ["--app-listen", "127.0.0.1:0"];

/// The listener's address.
pub fn address(host: &Host) -> SocketAddr {
    let listed = host.owner().fetch("/v1/mounts").value();
    let url = listed["url"].as_str().expect("the host has --app-listen");
    url.trim_start_matches("http://")
        .parse()
        .expect("the URL has an IP address")
}

/// Runs `granary mount` with each of these lines.
#[track_caller]
pub fn mount(host: &Host, lines: &[&str]) {
    for line in lines {
        let words = Vec::from_iter(["mount"].into_iter().chain(line.split(' ')));
        cli::granary(host, &words).ok();
    }
}
