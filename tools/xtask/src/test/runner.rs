//! `xtask run-test BINARY ARGS`: what nextest runs in place of each test, because it records no CPU time itself.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use super::suites;

const VERB: &str = "run-test";
/// Begins the last line of a test's stderr, which continues with a number of seconds.
pub(super) const CPU_LINE: &str = "CPU seconds: ";
/// The unit of the times in `/proc`, which is the same on every architecture that a host runs on.
const TICKS_PER_SECOND: f64 = 100.0;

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
    let status = Command::new(binary).args(args).envs(suites::path()).status()?;
    if let Some(signal) = status.signal() {
        eprintln!("\nthe test was killed by signal {signal}");
    }
    if let Some(seconds) = children_s(&std::fs::read_to_string("/proc/self/stat")?) {
        eprintln!("\n{CPU_LINE}{seconds:.2}");
    }
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// The CPU time of the ended children and of all descendants that they have waited for, such as hosts and compilers.
fn children_s(stat: &str) -> Option<f64> {
    // The second field is the program's name, which may have spaces. `cutime` and `cstime` are fields 16 and 17.
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(13).take(2);
    let ticks: Option<f64> = fields.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_of_children_counts() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 80 0 0 11 12 130 20 20 0 1 0 5";
        assert_eq!(children_s(stat), Some(1.5));
    }

    #[test]
    fn a_failure_and_a_signal_both_fail_the_test() {
        let code = |script: &str| run(Path::new("sh"), &["-c".into(), script.into()]).unwrap();
        assert_eq!([code("true"), code("exit 101"), code("kill -9 $$")], [0, 101, 1]);
    }
}
