//! `xtask run-test BINARY ARGS`: what nextest runs in place of each test, because it records no CPU time itself.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use super::stubs;
use crate::cpu_time;

const VERB: &str = "run-test";
/// Begins the last line of a test's stderr, which continues with a number of seconds.
pub(super) const CPU_LINE: &str = "CPU seconds: ";

/// The flag that makes nextest start tests through this program. Unlike a variable, it does not reach a test's own cargo.
pub(super) fn flag() -> Result<String, String> {
    let this = std::env::current_exe().map_err(|error| format!("cannot find xtask's binary: {error}"))?;
    let words = serde_json::json!([this.display().to_string(), VERB]);
    Ok(format!("--config=target.'cfg(unix)'.runner={words}"))
}

/// Runs a test, if that is what this process was started for.
pub(crate) fn around_test() -> Option<ExitCode> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    let [verb, binary, args @ ..] = &words[..] else {
        return None;
    };
    (verb == VERB).then(|| match run(Path::new(binary), args) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("cannot run {}: {error}", binary.display());
            ExitCode::FAILURE
        }
    })
}

fn run(binary: &Path, args: &[OsString]) -> std::io::Result<u8> {
    let status = Command::new(binary).args(args).envs(stubs::path()).status()?;
    if let Some(signal) = status.signal() {
        eprintln!("\nthe test was killed by signal {signal}");
    }
    let seconds = cpu_time::of_children().map_err(std::io::Error::other)?;
    eprintln!("\n{CPU_LINE}{seconds:.2}");
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_and_a_signal_both_fail_the_test() {
        let code = |script: &str| run(Path::new("sh"), &["-c".into(), script.into()]).unwrap();
        assert_eq!([code("true"), code("exit 101"), code("kill -9 $$")], [0, 101, 1]);
    }
}
