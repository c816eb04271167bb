//! Orders to restart: by the command line, or by a signal.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use granary_base::boxed;
use granary_protocol::format_level::FormatLevel;
use tokio::sync::{mpsc, oneshot};

use super::check::{Checked, Successor, check};
use super::start_path::start_path;

/// Orders planned restarts of a host.
#[derive(Clone, Debug)]
pub struct Restarter(mpsc::Sender<Order>);

/// The host's end of a [`Restarter`].
#[derive(Debug)]
pub struct Restarts(mpsc::Receiver<Order>);

#[derive(Debug)]
struct Order {
    program: Option<PathBuf>,
    told: oneshot::Sender<Result<Checked, String>>,
}

/// Makes a [`Restarter`] and the host's end of it.
pub fn restarter() -> (Restarter, Restarts) {
    let (told, hears) = mpsc::channel(1);
    (Restarter(told), Restarts(hears))
}

impl Restarter {
    /// Has the host go on with the program in a file; by default with the one that is now at the path that the host was
    /// started by. Returns once the program was checked, before the host pauses; or why it goes on as it is.
    #[boxed]
    pub async fn restart(&self, program: Option<PathBuf>) -> Result<Checked, String> {
        let (told, hears) = oneshot::channel();
        let order = Order { program, told };
        self.0
            .try_send(order)
            .map_err(|_| "the host is already restarting or shutting down".to_owned())?;
        hears
            .await
            .unwrap_or_else(|_| Err("the host is already restarting or shutting down".to_owned()))
    }
}

impl Restarts {
    /// Waits for the next order with a program that can take over. `inventory` lists what it should prepare for.
    /// Whoever has given the order hears of it when the host is [`Accepted::ready`].
    pub async fn next(&mut self, inventory: impl Fn() -> Vec<String>, level: impl Fn() -> FormatLevel) -> Accepted {
        while let Some(Order { program, told }) = self.0.recv().await {
            let inventory = inventory();
            let stopping = Dropped::default();
            let is_stopping = stopping.0.clone();
            let asked = tokio::task::spawn_blocking(move || {
                let program = program.map_or_else(start_path, Ok).map_err(unknown)?;
                check(&program, &inventory, &is_stopping)
            });
            let checked = asked.await.unwrap_or_else(|error| Err(error.to_string()));
            // The check can take minutes, so the level is read after it.
            match checked.and_then(|next| next.at_level(level())) {
                Ok(next) => {
                    // Further orders are refused, also those that wait: the host would wait for their answers.
                    self.0.close();
                    while self.0.try_recv().is_ok() {}
                    return Accepted { next, told };
                }
                Err(why) => {
                    tracing::error!(why, "restart rejected");
                    // Whoever has asked may have gone.
                    let _ = told.send(Err(why));
                }
            }
        }
        std::future::pending().await
    }
}

/// An order that will be carried out.
#[derive(Debug)]
pub struct Accepted {
    next: Successor,
    told: oneshot::Sender<Result<Checked, String>>,
}

impl Accepted {
    /// Whether the next program can take grains' memories.
    pub fn keeps_memories(&self) -> bool {
        self.next.checked.keeps_memories
    }

    /// Says that the host begins to pause. Returns the next program.
    pub fn ready(self) -> Successor {
        // Whoever has asked may have gone.
        let _ = self.told.send(Ok(self.next.checked.clone()));
        self.next
    }
}

/// Tells the thread that asks a program that nobody waits for the answer any more.
#[derive(Default)]
struct Dropped(Arc<AtomicBool>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn unknown(error: io::Error) -> String {
    format!("cannot find the host's own binary: {error}; specify it with --binary")
}
