//! Opens the host's dashboard in the browser whenever Enter is pressed.

use std::io::{IsTerminal, stdin};
use std::process::{Command, Stdio};

use crate::output::{note, out};

/// Says how the dashboard is opened, and waits for the key on a thread of its own. Does nothing without a terminal.
pub(super) fn open_at_enter(url: &str) {
    if !stdin().is_terminal() {
        return;
    }
    out!("press Enter to open {url}");
    let url = url.to_owned();
    std::thread::spawn(move || {
        while stdin().lines().next().is_some_and(|line| line.is_ok()) {
            open(&url);
        }
    });
}

fn open(url: &str) {
    let program = std::env::var_os("BROWSER").unwrap_or_else(|| "xdg-open".into());
    // What a browser says isn't for this terminal.
    let mut browser = Command::new(&program);
    browser
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    match browser.spawn() {
        // It may outlive this program, and ends unnoticed.
        Ok(mut child) => drop(std::thread::spawn(move || child.wait())),
        Err(error) => note!(
            "granary: cannot run {} ({error}): open {url} in a browser",
            program.display()
        ),
    }
}
