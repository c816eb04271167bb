//! The host's side of a child: starts it, feeds it, reads its answer, ends it.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use granary_base::child::{OwnedChild, read};
use rustix::process::{Pid, getpriority_process, setpriority_process};

use super::budget::{Budget, Overrun, Priority, Usage};
use super::frame::{Request, answer_limit, read_answer};
use crate::module::ModuleError;

/// How often the wait for a child looks whether the host stops.
const LOOK: Duration = Duration::from_millis(50);
/// How far [`Priority::Low`] is below the host's priority.
const NICENESS: i32 = 10;
/// The most bytes to keep of a child's last words.
const WORDS_LIMIT: u64 = 8 << 10;

/// Runs one task in a child. Blocks until it's done, over its limits, or the host stops; the child is gone then.
pub(super) fn run(
    program: &Path,
    args: &[String],
    request: &Request<'_>,
    limit: usize,
    stopping: &AtomicBool,
) -> Result<Vec<u8>, ModuleError> {
    // An unprivileged process cannot raise a child's priority again, so a starved child is replaced.
    for priority in [Priority::Low, Priority::Normal] {
        if let Some(answer) = run_at(priority, (program, args), request, limit, stopping)? {
            return Ok(answer);
        }
        tracing::info!("the machine is busy: restarting the compiler at normal priority");
    }
    Err(ModuleError::CompileTime(request.config.compiler.deadline))
}

/// Returns `None` if the child was starved of CPU time.
fn run_at(
    priority: Priority,
    (program, args): (&Path, &[String]),
    request: &Request<'_>,
    limit: usize,
    stopping: &AtomicBool,
) -> Result<Option<Vec<u8>>, ModuleError> {
    let host = |error: io::Error| ModuleError::Host(format!("cannot run the compiler process: {error}"));
    let child = Command::new(program)
        .args(args)
        .env_clear()
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(host)?;
    let mut child = OwnedChild(child);
    if priority == Priority::Low {
        // Threads inherit this, and the child starts none before it has its request. A failure only slows calls.
        let pid = Some(Pid::from_child(&child.0));
        let _ = getpriority_process(pid).and_then(|nice| setpriority_process(pid, nice + NICENESS));
    }
    let mut stdin = child.0.stdin.take().expect("asked for");
    let stdout = child.0.stdout.take().expect("asked for");
    let stderr = child.0.stderr.take().expect("asked for");
    let (started, deadline) = (Instant::now(), request.config.compiler.deadline);
    let mut budget = Budget::new(deadline, priority);
    thread::scope(|scope| {
        // A child that stops reading gets no more input: only its answer counts.
        scope.spawn(move || drop(request.write(&mut stdin)));
        let words = scope.spawn(move || read(stderr, WORDS_LIMIT));
        let (sender, receiver) = mpsc::sync_channel(1);
        let most = answer_limit(limit) as u64;
        scope.spawn(move || drop(sender.send(read(stdout, most))));
        let answer = loop {
            let ended = match receiver.recv_timeout(deadline.min(LOOK)) {
                Ok(bytes) => break bytes,
                Err(_) if stopping.load(Ordering::Relaxed) => {
                    Err(ModuleError::Host("the host is shutting down".to_owned()))
                }
                Err(_) => match budget.charge(started.elapsed(), Usage::of(child.0.id())) {
                    Ok(()) => continue,
                    Err(Overrun::Starved) => Ok(None),
                    Err(Overrun::TimedOut) => Err(ModuleError::CompileTime(deadline)),
                },
            };
            // The child's pipes close with it, and so the other threads end.
            child.kill();
            return ended;
        };
        let status = end(&mut child);
        let words = words.join().unwrap_or_default();
        let answer = read_answer(&answer, limit).unwrap_or_else(|| Err(failure(status, &words, request)));
        answer.map(Some)
    })
}

/// The error for a child that gave no whole answer.
fn failure(status: io::Result<ExitStatus>, words: &[u8], request: &Request<'_>) -> ModuleError {
    let words = String::from_utf8_lossy(words);
    let memory = request.config.compiler.memory;
    if words.contains("memory allocation of") || words.contains("Cannot allocate memory") {
        return ModuleError::CompileMemory(memory);
    }
    let how = match status.as_ref().map(|status| (status.signal(), status.code())) {
        // The limit on its processor time.
        Ok((Some(24), _)) => return ModuleError::CompileTime(request.config.compiler.deadline),
        Ok((Some(signal), _)) => format!("killed by signal {signal}"),
        Ok((None, code)) => format!("incomplete output, exit code {}", code.unwrap_or_default()),
        Err(error) => error.to_string(),
    };
    tracing::error!(%how, %words, "the compiler process failed");
    ModuleError::CompileCrash(how)
}

/// Waits for a child that has answered and so is about to end, and takes its status.
fn end(child: &mut OwnedChild) -> io::Result<ExitStatus> {
    let ended = child.wait(Instant::now() + Duration::from_secs(1), || false)?;
    ended.map_or_else(
        || {
            child.kill();
            child.0.wait()
        },
        Ok,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compiler::Task;
    use crate::config::CompilerConfig;
    use crate::config::WasmConfig;

    /// Runs a child with this script in place of the compiler, and returns its outcome.
    fn outcome(script: &str, deadline: Duration, stopping: bool) -> Result<Vec<u8>, ModuleError> {
        let config = WasmConfig {
            compiler: CompilerConfig {
                deadline,
                ..CompilerConfig::default()
            },
            ..WasmConfig::default()
        };
        let request = Request {
            task: Task::Compile,
            config: &config,
            wasm: &[0; 1 << 20],
            code: &[],
        };
        let args = ["-c".to_owned(), script.to_owned()];
        run(
            Path::new("/bin/sh"),
            &args,
            &request,
            1 << 10,
            &AtomicBool::new(stopping),
        )
    }

    const LONG: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(100);

    #[test]
    fn a_child_that_takes_too_long_is_killed() {
        for script in [
            "exec sleep 1000",
            "while :; do :; done",
            "trap '' TERM; exec sleep 1000",
        ] {
            let begin = Instant::now();
            assert_eq!(
                outcome(script, SHORT, false),
                Err(ModuleError::CompileTime(SHORT)),
                "{script}"
            );
            assert!(begin.elapsed() < LONG, "{script}");
        }
    }

    #[test]
    fn a_child_ends_when_the_host_stops() {
        let stopped = outcome("exec sleep 1000", LONG, true);
        assert!(matches!(stopped, Err(ModuleError::Host(why)) if why.contains("shutting down")));
    }

    #[test]
    fn garbage_silence_floods_and_deaths_are_no_answers() {
        for script in [
            "exit 0",
            "exit 7",
            "echo hello",
            "kill -9 $$",
            "head -c 30000000 /dev/zero",
            "head -c 30000000 /dev/zero >&2",
            "printf 'granary\\002\\000'",
            "exec cat",
        ] {
            let crash = outcome(script, LONG, false);
            assert!(
                matches!(crash, Err(ModuleError::CompileCrash(_))),
                "{script}: {crash:?}"
            );
        }
    }

    #[test]
    fn a_child_without_memory_says_so() {
        let memory = outcome(
            "echo 'memory allocation of 99 bytes failed' >&2; kill -6 $$",
            LONG,
            false,
        );
        assert!(matches!(memory, Err(ModuleError::CompileMemory(_))), "{memory:?}");
    }

    #[test]
    fn a_program_that_is_not_there_is_the_hosts_fault() {
        let config = WasmConfig::default();
        let request = Request {
            task: Task::Compile,
            config: &config,
            wasm: &[],
            code: &[],
        };
        let failed = run(Path::new("/nowhere/at-all"), &[], &request, 1, &AtomicBool::new(false));
        assert!(matches!(failed, Err(ModuleError::Host(_))));
    }
}
