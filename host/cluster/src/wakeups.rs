//! Wakes the network thread once for all that the workers produce in a pass through their run queue.
//!
//! Woken for each commit or forwarded call, the thread would send a datagram and start a sync for each, and the context
//! switches would push every step's code out of the CPU caches. So under load its tasks are woken only after the tasks that
//! are ready on the workers have run. Batches then grow with the load, and nothing waits while the workers have no work.
//!
//! Guests can keep the workers for long, and probes and ballots must not depend on them. So a timer on the network thread
//! limits the delay. Starting that timer costs a wake-up itself, so nothing is delayed until wake-ups are frequent.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

/// The longest delay, apart from the timer's resolution.
const MAX_DELAY: Duration = Duration::from_millis(2);
/// So many wake-ups within [`MAX_DELAY`] count as load.
const FREQUENT: u32 = 8;
/// Load ends after so many periods without a wake-up. Under a CPU quota calls come in bursts, because the host and its peers
/// are throttled in between, and each burst would otherwise begin without batches.
const QUIET_PERIODS: u32 = 8;
/// After so many periods of the timer, load has to show again. A single busy client would otherwise keep it running.
const PERIODS: u32 = 500;

thread_local! {
    static IS_NETWORK_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Delays the wake-ups of tasks on the network thread.
#[derive(Debug)]
pub(crate) struct Wakeups {
    workers: Handle,
    net: Handle,
    /// That of the cluster task, which may be the network's. Its thread counts as a network thread.
    cluster: Handle,
    /// Whether the timer runs. It changes only under the lock.
    is_loaded: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    delayed: Vec<Waker>,
    /// Whether a task is passing through the workers' run queue.
    has_pass: bool,
    /// The wake-ups since that time, or since the timer last fired.
    count: u32,
    since: Instant,
}

/// Which wake-ups of a task may be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    /// Those by workers. Packets that arrive are processed at once.
    FromWorkers,
    /// Also all others, while no worker is idle.
    WhileBusy,
}

/// One task's waker that delays, kept across polls.
pub(crate) struct DelayedWaker {
    wakeups: Arc<Wakeups>,
    delay: Delay,
    wakers: Option<(Waker, Waker)>,
}

struct Delaying {
    wakeups: Arc<Wakeups>,
    delay: Delay,
    waker: Waker,
}

impl Wakeups {
    pub(crate) fn new(workers: Handle, net: Handle, cluster: Handle) -> Arc<Wakeups> {
        let state = State {
            delayed: Vec::new(),
            has_pass: false,
            count: 0,
            since: Instant::now(),
        };
        Arc::new(Wakeups {
            workers,
            net,
            cluster,
            is_loaded: AtomicBool::new(false),
            state: Mutex::new(state),
        })
    }

    /// Call this first on the network thread.
    pub(crate) fn mark_network_thread() {
        IS_NETWORK_THREAD.set(true);
    }

    pub(crate) fn workers(&self) -> &Handle {
        &self.workers
    }

    pub(crate) fn net(&self) -> &Handle {
        &self.net
    }

    pub(crate) fn cluster(&self) -> &Handle {
        &self.cluster
    }

    /// Whether there is enough traffic for batches to form.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Relaxed)
    }

    pub(crate) fn waker(self: &Arc<Self>, delay: Delay) -> DelayedWaker {
        DelayedWaker {
            wakeups: self.clone(),
            delay,
            wakers: None,
        }
    }

    fn may_delay(&self, delay: Delay) -> bool {
        let is_worker = !IS_NETWORK_THREAD.get() && tokio::task::try_id().is_some();
        is_worker || (delay == Delay::WhileBusy && self.are_workers_busy())
    }

    fn are_workers_busy(&self) -> bool {
        let metrics = self.workers.metrics();
        // The count is odd while a worker is parked.
        (0..metrics.num_workers()).all(|worker| metrics.worker_park_unpark_count(worker).is_multiple_of(2))
    }

    /// Returns false if the caller has to wake the task now.
    fn delay(self: &Arc<Self>, waker: &Waker) -> bool {
        let mut state = self.lock();
        state.count += 1;
        if !self.is_loaded() {
            if state.since.elapsed() > MAX_DELAY {
                (state.count, state.since) = (1, Instant::now());
            } else if state.count >= FREQUENT {
                self.is_loaded.store(true, Ordering::Relaxed);
                drop(state);
                self.net.spawn(self.clone().limit_delays());
            }
            return false;
        }
        state.delayed.push(waker.clone());
        if !std::mem::replace(&mut state.has_pass, true) {
            drop(state);
            self.workers.spawn(self.clone().pass());
        }
        true
    }

    async fn pass(self: Arc<Self>) {
        after_ready_tasks().await;
        let mut state = self.lock();
        state.has_pass = false;
        wake_all(state);
    }

    async fn limit_delays(self: Arc<Self>) {
        let mut last_busy = 0;
        for period in 1.. {
            tokio::time::sleep(MAX_DELAY).await;
            let mut state = self.lock();
            if std::mem::take(&mut state.count) > 0 {
                last_busy = period;
            }
            let is_loaded = period - last_busy < QUIET_PERIODS && period < PERIODS;
            self.is_loaded.store(is_loaded, Ordering::Relaxed);
            wake_all(state);
            if !is_loaded {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

fn wake_all(mut state: MutexGuard<'_, State>) {
    let delayed = std::mem::take(&mut state.delayed);
    drop(state);
    delayed.into_iter().for_each(Waker::wake);
}

/// Moves the current task behind those that are ready, including those whose input is waiting in sockets.
pub(crate) async fn after_ready_tasks() {
    // This polls the sockets, but may then resume before the tasks that it has woken. A task that wakes itself goes last.
    tokio::task::yield_now().await;
    let mut is_behind = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut is_behind, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl DelayedWaker {
    /// A context that wakes the same task as `cx`, but perhaps later.
    pub(crate) fn context(&mut self, cx: &Context<'_>) -> Context<'_> {
        self.wakers.take_if(|(inner, _)| !inner.will_wake(cx.waker()));
        let (_, outer) = self.wakers.get_or_insert_with(|| {
            let delaying = Delaying {
                wakeups: self.wakeups.clone(),
                delay: self.delay,
                waker: cx.waker().clone(),
            };
            (cx.waker().clone(), Arc::new(delaying).into())
        });
        Context::from_waker(outer)
    }
}

impl Wake for Delaying {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !(self.wakeups.may_delay(self.delay) && self.wakeups.delay(&self.waker)) {
            self.waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
impl Wakeups {
    /// Delays and batches from now on, without the timer that would end that.
    pub(crate) fn pretend_load(&self) {
        self.is_loaded.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicU32);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Neither runtime runs unless the test drives it.
    fn setup(delay: Delay) -> ([Runtime; 2], Arc<Wakeups>, Waker, impl Fn() -> u32 + Clone) {
        let [workers, net] = [(); 2].map(|()| Builder::new_current_thread().enable_time().build().unwrap());
        let (wakeups, woken) = (
            Wakeups::new(workers.handle().clone(), net.handle().clone(), net.handle().clone()),
            Arc::new(Woken::default()),
        );
        let inner = Waker::from(woken.clone());
        let waker = wakeups
            .waker(delay)
            .context(&Context::from_waker(&inner))
            .waker()
            .clone();
        ([workers, net], wakeups, waker, move || woken.0.load(Ordering::SeqCst))
    }

    #[test]
    fn without_load_nothing_is_delayed() {
        let (_runtimes, _, waker, woken) = setup(Delay::WhileBusy);
        (1..FREQUENT).for_each(|_| waker.wake_by_ref());
        assert_eq!(woken(), FREQUENT - 1);
    }

    #[test]
    fn under_load_a_wake_up_follows_the_tasks_that_are_ready() {
        let ([workers, _net], wakeups, waker, woken) = setup(Delay::FromWorkers);
        wakeups.pretend_load();
        let tasks = [(); 3].map(|()| {
            let (waker, woken) = (waker.clone(), woken.clone());
            workers.spawn(async move {
                waker.wake();
                woken()
            })
        });
        assert_eq!(tasks.map(|task| workers.block_on(task).unwrap()), [0; 3]);
        while woken() < 3 {
            workers.block_on(tokio::task::yield_now());
        }
        waker.wake();
        assert_eq!(woken(), 4, "another thread is not delayed");
    }

    #[tokio::test(start_paused = true)]
    async fn load_outlasts_a_pause_between_bursts() {
        let wakeups = Wakeups::new(Handle::current(), Handle::current(), Handle::current());
        wakeups.pretend_load();
        tokio::spawn(wakeups.clone().limit_delays());
        for _ in 0..3 {
            tokio::time::sleep(MAX_DELAY * QUIET_PERIODS / 2).await;
            assert!(wakeups.delay(Waker::noop()));
        }
        tokio::time::sleep(MAX_DELAY * QUIET_PERIODS * 2).await;
        assert!(!wakeups.is_loaded());
    }

    #[test]
    fn workers_that_never_yield_delay_only_until_the_timer_which_ends_with_the_load() {
        let ([_workers, net], wakeups, waker, woken) = setup(Delay::WhileBusy);
        while !wakeups.is_loaded() {
            waker.wake_by_ref();
        }
        let before = woken();
        waker.wake();
        assert_eq!(woken(), before);
        while wakeups.is_loaded() {
            net.block_on(async { tokio::time::sleep(MAX_DELAY).await });
        }
        assert_eq!(woken(), before + 1);
    }
}
