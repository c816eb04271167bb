//! Lets calls go through the same step together (cohort scheduling: Larus and Parkes, 2002).
//!
//! tokio runs a task that was just woken before those that wait, so each call would go its whole way alone. Its commit
//! would reach the log while other callers' requests are still unread. The log would see nobody to wait for, and sync a
//! few commits at a time. And each step would push the code of the others out of the processor's caches.

use std::future::poll_fn;
use std::task::Poll;

/// Goes behind the tasks that are ready. tokio's `yield_now` would go behind guests that compute, too.
pub(crate) async fn join() {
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    #[test]
    fn all_calls_are_read_before_the_first_turn_runs() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let (step, steps) = channel();
        runtime.spawn(async move {
            for step in [step.clone(), step] {
                tokio::spawn(async move {
                    step.send("read").unwrap();
                    tokio::spawn(async move {
                        super::join().await;
                        step.send("turn").unwrap();
                    });
                });
            }
        });
        assert_eq!(Vec::from_iter(steps), ["read", "read", "turn", "turn"]);
    }
}
