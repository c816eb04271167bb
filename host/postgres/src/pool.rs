//! The connections to the database, and the thread that drives them.
//!
//! They have their own thread, so that neither guests nor a large transfer can delay a heartbeat or a probe. Heartbeats
//! detect a server that has stopped responding: when one times out, all connections are closed and their requests fail.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_base::threads;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::config::Config;
use crate::error::Error;
use crate::server_clock::ServerClock;
use crate::statement_timeout::{BEGIN_OTHER, BEGIN_OWNERSHIP, SlowRequests};
use crate::tls;

/// Connections for [`Class::Other`]. The cluster task bounds its own requests.
const OTHERS: usize = 4;
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// Long enough for the largest grain on a slow server.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Counters since the host's start.
#[derive(Debug, Default)]
pub struct Stats {
    /// Requests.
    pub requests: AtomicU64,
    /// Requests that failed.
    pub failures: AtomicU64,
    /// Transactions that appended commits.
    pub appends: AtomicU64,
    /// Commits that they stored.
    pub commits: AtomicU64,
    /// Appends that were rejected for their ballot, or for a row from before a unique index.
    pub fenced: AtomicU64,
    /// Images written.
    pub compactions: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Heartbeat,
    /// A request of the cluster task, which never waits for a connection.
    Ownership,
    /// Waits for one of a few connections, and fails at once while heartbeats do.
    Other,
}

pub(crate) struct Pool {
    pub(crate) config: Config,
    pub(crate) runtime: Handle,
    pub(crate) stats: Stats,
    pub(crate) clock: ServerClock,
    tls: MakeRustlsConnect,
    /// The server that last accepted a connection.
    primary: AtomicUsize,
    idle: Mutex<Vec<Arc<Client>>>,
    others: Semaphore,
    is_down: AtomicBool,
    slow: SlowRequests,
    /// Closes all connections when it changes.
    resets: watch::Sender<()>,
    /// Ends the thread when it is dropped.
    _stop: oneshot::Sender<()>,
}

impl Pool {
    pub(crate) fn start(config: &Config) -> Result<Arc<Pool>, Error> {
        let tls = tls::connector(&config.tls).map_err(Error::Refused)?;
        let refused = |error: std::io::Error| Error::Refused(error.to_string());
        let ((stop, stopped), (started, runtime)) = (oneshot::channel(), std::sync::mpsc::sync_channel(1));
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
            }
            Err(error) => _ = started.send(Err(error)),
        };
        threads::start("postgres", run).map_err(refused)?;
        let runtime = runtime.recv().map_err(std::io::Error::other);
        Ok(Arc::new(Pool {
            config: config.clone(),
            runtime: runtime.and_then(|built| built).map_err(refused)?,
            stats: Stats::default(),
            clock: ServerClock::default(),
            tls,
            primary: AtomicUsize::new(0),
            idle: Mutex::default(),
            others: Semaphore::new(OTHERS),
            is_down: AtomicBool::new(false),
            slow: SlowRequests::default(),
            resets: watch::Sender::default(),
            _stop: stop,
        }))
    }

    /// Starts `work` on a pooled connection. It continues if the returned future is dropped.
    pub(crate) fn run<T, F, W>(
        self: &Arc<Self>,
        class: Class,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + Send + use<T, F, W>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
        W: FnOnce(Arc<Client>) -> F + Send + 'static,
    {
        let pool = self.clone();
        self.spawn(async move {
            let outcome = pool.attempt(class, work).await;
            pool.stats.requests.fetch_add(1, Ordering::Relaxed);
            pool.stats
                .failures
                .fetch_add(outcome.is_err().into(), Ordering::Relaxed);
            if class == Class::Heartbeat {
                let is_down = outcome.as_ref().is_err_and(Error::is_transient);
                pool.is_down.store(is_down, Ordering::Relaxed);
                if matches!(outcome, Err(Error::Unresponsive(_))) {
                    pool.resets.send_replace(());
                }
            }
            outcome
        })
    }

    /// Opens a connection outside the pool, for a transaction of several statements.
    pub(crate) async fn dedicated(self: Arc<Self>) -> Result<Client, Error> {
        let pool = self.clone();
        self.spawn(async move { pool.connect().await }).await
    }

    /// Runs a future on the pool's thread.
    pub(crate) fn spawn<T, F>(&self, work: F) -> impl Future<Output = Result<T, Error>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let task = self.runtime.spawn(work);
        async move { task.await.map_err(|error| Error::Refused(error.to_string()))? }
    }

    async fn attempt<T, F>(&self, class: Class, work: impl FnOnce(Arc<Client>) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let late = |_| Error::Unresponsive("the server has not responded in time");
        let _permit = match class {
            Class::Other => Some(timeout(TIMEOUT, self.others.acquire()).await.map_err(late)?),
            Class::Heartbeat | Class::Ownership => None,
        };
        if class == Class::Other && self.is_down.load(Ordering::Relaxed) {
            return Err(Error::Unresponsive("the server is not responding"));
        }
        let idle = {
            let mut idle = self.idle();
            idle.retain(|client| !client.is_closed());
            idle.pop()
        };
        let client = match idle {
            Some(client) => client,
            None => Arc::new(self.connect().await?),
        };
        let limit = if class == Class::Heartbeat {
            HEARTBEAT_TIMEOUT
        } else {
            TIMEOUT
        };
        let (began, is_extended) = (Instant::now(), class != Class::Heartbeat && self.slow.is_recent());
        let run = async {
            if !is_extended {
                return work(client.clone()).await;
            }
            client
                .batch_execute(if class == Class::Other {
                    BEGIN_OTHER
                } else {
                    BEGIN_OWNERSHIP
                })
                .await?;
            let done = work(client.clone()).await?;
            client.batch_execute("COMMIT").await?;
            Ok(done)
        };
        let outcome = timeout(limit, run).await.map_err(late)?;
        let is_cancelled =
            matches!(&outcome, Err(Error::Postgres(error)) if error.code() == Some(&SqlState::QUERY_CANCELED));
        if is_extended || (is_cancelled && class != Class::Heartbeat) {
            self.slow.note(began.elapsed(), is_cancelled);
        }
        match &outcome {
            Ok(_) => self.idle().push(client),
            // The server has been demoted, so the other connections are useless too.
            Err(Error::Postgres(error)) if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {
                self.idle().clear()
            }
            Err(_) => {}
        }
        outcome
    }

    /// Connects to the first server that accepts writes, starting with the one that did last.
    async fn connect(&self) -> Result<Client, Error> {
        let (servers, first) = (&self.config.servers, self.primary.load(Ordering::Relaxed));
        let mut failure = None::<Error>;
        for at in (0..servers.len()).map(|step| (first + step) % servers.len()) {
            let server = self.config.server(at);
            let connected = timeout(self.config.connect_timeout, Box::pin(self.connect_to(&server))).await;
            match connected.unwrap_or(Err(Error::Unresponsive("timed out connecting to the server"))) {
                Ok(client) => {
                    self.primary.store(at, Ordering::Relaxed);
                    return Ok(client);
                }
                // During a failover one server is down and the other is still a standby, which is worth waiting for.
                Err(error) => failure = failure.filter(Error::is_transient).or(Some(error)),
            }
        }
        Err(failure.expect("there is at least one server"))
    }

    async fn connect_to(&self, server: &tokio_postgres::Config) -> Result<Client, Error> {
        let (client, mut connection) = server.connect(self.tls.clone()).await?;
        let mut reset = self.resets.subscribe();
        let drive = async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                // If its wait for the standbys is cancelled, a commit succeeds with only this warning. Closing the
                // connection turns that into an unknown outcome.
                if matches!(message, AsyncMessage::Notice(notice) if notice.routine() == Some("SyncRepWaitForLSN")) {
                    return;
                }
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = drive => {}
                _ = reset.changed() => {}
            }
        });
        let read_only = "SELECT current_setting('transaction_read_only') = 'on'";
        if client.query_typed_one(read_only, &[]).await?.get(0) {
            let why = "the server is read-only, probably a standby: connect to the primary, or list both in the URL";
            return Err(Error::Refused(why.to_owned()));
        }
        Ok(client)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Arc<Client>>> {
        self.idle.lock().expect("no panic under this lock")
    }
}
