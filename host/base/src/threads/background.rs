//! Threads for work that callers must not notice. The kernel runs them when no others of the machine want a processor,
//! but for a small share that keeps such work going.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::setpriority_process;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// A tenth of the time of a usual thread that wants the same processor. With less, a few hundred reads take seconds on a
/// busy machine, and calls don't notice the difference.
const NICE: i32 = 10;

thread_local! {
    static IS_BACKGROUND: Cell<bool> = const { Cell::new(false) };
}

/// Runs tasks on threads of low priority.
#[derive(Debug)]
pub struct Background(Option<Runtime>);

impl Background {
    /// Starts the threads, one for each processor.
    pub fn start() -> io::Result<Background> {
        let runtime = Builder::new_multi_thread()
            .thread_name("background")
            .on_thread_start(|| {
                IS_BACKGROUND.set(true);
                // For Linux a thread is a process here. Without it the work is done all the same.
                let _ = setpriority_process(None, NICE);
            })
            .enable_time()
            .build()?;
        Ok(Background(Some(runtime)))
    }

    /// Whether this thread is one of these.
    pub fn is_current_thread() -> bool {
        IS_BACKGROUND.get()
    }

    /// Does some work, and returns its result; `None` if it panics. The work ends when nobody waits any more.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let mut task = JoinSet::new();
        task.spawn_on(work, self.0.as_ref()?.handle());
        task.join_next().await?.ok()
    }
}

/// Does some work here until `is_wanted`, and the rest on the threads of `runtime`: nobody may wait for work that gets a
/// processor last. This is asked whenever the work waits or yields.
pub async fn run_until_promoted(
    work: impl Future<Output = ()> + Send + 'static,
    is_wanted: impl Fn() -> bool,
    runtime: Handle,
) {
    let mut work = Box::pin(work);
    let is_done = poll_fn(|cx| {
        if is_wanted() {
            return Poll::Ready(false);
        }
        work.as_mut().poll(cx).map(|()| true)
    });
    if !is_done.await {
        runtime.spawn(work);
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Others run tasks on this thread, too: it can't wait.
            runtime.shutdown_background();
        }
    }
}
