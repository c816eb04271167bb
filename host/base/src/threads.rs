//! The host's own threads and tasks. One that panics ends the process, since its work is half done. A host that goes on
//! without it would look healthy and serve nothing, or promise what nobody keeps.
//!
//! Requests are no such tasks: one that panics fails by itself.

mod background;

use std::io;
use std::pin::Pin;
use std::sync::OnceLock;
use std::thread::JoinHandle;
use std::time::Duration;

pub use self::background::{Background, run_until_promoted};
use crate::log_output;

/// The exit code of a host that a fault of its own, or of its disk, ends. In sysexits.h the code is "internal software
/// error", which supervisors treat as any failure.
const EXIT_CODE: i32 = 70;
/// How long a thread lives that is killed on purpose.
const DOOMED: Duration = Duration::from_millis(300);

/// Ends the process when it's dropped by a panic.
struct FailStop(&'static str);

impl Drop for FailStop {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                name = self.0,
                "a host thread has died; stopping the host because its state may be inconsistent"
            );
            exit_on_fault();
        }
    }
}

/// Ends the process at once because of a fault, once its log has the reason or had a moment to take it.
pub fn exit_on_fault() -> ! {
    log_output::flush_before_fatal_exit();
    std::process::exit(EXIT_CODE);
}

/// Ends the process because its data directory is outdated, or replaces it as [`on_outdated`] has arranged.
pub fn exit_as_outdated(why: &str) -> ! {
    if let Some(replace) = ON_OUTDATED.get() {
        log_output::flush_before_fatal_exit();
        replace(why);
    }
    exit_on_fault()
}

/// Sets the function with which [`exit_as_outdated`] replaces the process. It returns only if it fails.
pub fn on_outdated(replace: fn(&str)) {
    ON_OUTDATED.get_or_init(|| replace);
}

static ON_OUTDATED: OnceLock<fn(&str)> = OnceLock::new();

/// Ends the process like [`exit_on_fault`], where not even the code that usually runs at a process' end may run any more.
pub fn abort() -> ! {
    log_output::flush_before_fatal_exit();
    std::process::abort();
}

/// Starts one of the host's own threads.
pub fn start(name: &'static str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let started = thread.spawn(move || {
        let _fail_stop = FailStop(name);
        match doom_of(name) {
            None => run(),
            Some(Doom::Death) => {
                std::thread::sleep(DOOMED);
                panic!("killed on purpose");
            }
            Some(Doom::Stall) => loop {
                std::thread::park();
            },
        }
    });
    started.map_err(|error| io::Error::new(error.kind(), format!("cannot start thread `{name}`: {error}")))
}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs one of the host's own tasks. Its type does not depend on `work`, so tokio's code for a task is compiled once.
pub fn task<'a, T>(name: &'static str, work: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T>
where
    T: 'a,
{
    Box::pin(run_task(name, Box::pin(work)))
}

async fn run_task<T>(name: &'static str, work: BoxFuture<'_, T>) -> T {
    let _fail_stop = FailStop(name);
    match doom_of(name) {
        None => work.await,
        Some(Doom::Death) => {
            tokio::time::sleep(DOOMED).await;
            panic!("killed on purpose");
        }
        Some(Doom::Stall) => std::future::pending().await,
    }
}

/// The fault that a test gives a thread in place of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doom {
    /// The thread panics.
    Death,
    /// The thread does nothing.
    Stall,
}

static DOOMED_THREAD: OnceLock<(String, Doom)> = OnceLock::new();

/// Dooms the thread or task of this name, before it's started. For tests of the consequences.
pub fn doom(name: &str, doom: Doom) {
    // The first call counts.
    DOOMED_THREAD.set((name.to_owned(), doom)).ok();
}

fn doom_of(name: &str) -> Option<Doom> {
    let (doomed, doom) = DOOMED_THREAD.get()?;
    (doomed == name).then_some(*doom)
}
