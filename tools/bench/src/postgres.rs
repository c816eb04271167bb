//! A host on PostgreSQL: its rate against a hand-written counter on the same server, the database's size under a
//! steady load, and the host's memory against the number of stored grains.
//!
//! `GRANARY_BENCH_POSTGRES` names the server, as a URL without TLS whose role may create databases.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, NoTls, Row, SimpleQueryMessage, Statement};

use crate::Outcome;
use crate::cases::Effort;
use crate::cases::compared::Compared;
use crate::cases::throughput::timed;
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call, Load, Until};

const KEYS: usize = 1000;
/// Connections of the hand-written counter.
const POOL: usize = 32;
const ADD: &str = "INSERT INTO counter VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET n = counter.n + $2 RETURNING n";

/// A database that is dropped with this value.
struct Database {
    server: String,
    name: String,
}

/// The idle connections of a hand-written server.
pub(crate) struct Pool(Semaphore, std::sync::Mutex<Vec<(Client, Vec<Statement>)>>);

pub(crate) fn measure_rates(is_quick: bool) -> Outcome<()> {
    let (effort, database) = (Effort { is_quick }, Database::create()?);
    let (ours, other) = start_counters(&database.url())?;
    let add = Call::add("counter", "key-");
    load::touch(ours.address(), &add, KEYS)?;
    load::touch(other.address(), &add, KEYS)?;
    println!("| load | Granary | one UPDATE per request | ratio | commits per transaction |\n|---|---|---|---|---|");
    let counts =
        || ["commits", "appends"].map(|name| ours.metric(&format!("granary_database_{name}_total")).unwrap_or(0.0));
    for (case, connections, keys) in [
        ("64 connections, 1,000 keys", 64, KEYS),
        ("16 connections, one key", 16, 1),
        ("1 connection", 1, KEYS),
    ] {
        let (run, before) = (
            |server| load::run(&timed(effort, server, &add, connections, keys)),
            counts(),
        );
        let Compared { ours, other, ratio } = Compared::measure(effort, || run(&ours), || run(&other))?;
        let after = counts();
        let batch = (after[0] - before[0]) / (after[1] - before[1]);
        println!(
            "| {case} | {} | {} | {ratio:.2} | {batch:.1} |",
            ours.text(),
            other.text()
        );
    }
    Ok(())
}

/// Starts a host and the hand-written counter on the empty database at `url`.
pub(crate) fn start_counters(url: &str) -> Outcome<(Server, Server)> {
    sql(url, "CREATE TABLE counter (key text PRIMARY KEY, n bigint NOT NULL)")?;
    let host = Server::granary_with(&[], &["--storage", url])?;
    Ok((host, Server::own(&["postgres-reference", url])?))
}

/// Autovacuum runs once a minute by default, so the size needs a few minutes to level off.
pub(crate) fn measure_size(is_quick: bool) -> Outcome<()> {
    let database = Database::create()?;
    let server = Server::granary_with(&[], &["--storage", &database.url()])?;
    let (steps, time) = if is_quick { (2, 2) } else { (12, 30) };
    let load = Load {
        until: Until::Passed {
            warm_up: Duration::ZERO,
            time: Duration::from_secs(time),
        },
        ..timed(Effort { is_quick }, &server, &Call::add("counter", "key-"), 64, KEYS)
    };
    println!("| seconds | commits | live chunks | database |\n|---|---|---|---|");
    for step in 1..=steps {
        load::run(&load)?;
        let size =
            "SELECT count(*) || ' | ' || pg_size_pretty(pg_database_size(current_database())) FROM granary.chunks";
        let commits = server.metric("granary_database_commits_total")?;
        println!("| {} | {commits} | {} |", step * time, sql(&database.url(), size)?);
    }
    Ok(())
}

pub(crate) fn measure_memory(is_quick: bool) -> Outcome<()> {
    let (tenth, database) = (Effort { is_quick }.grains(1_000_000)?.div_ceil(10), Database::create()?);
    let resident = (tenth / 10).max(200).to_string();
    let server = Server::granary_with(&[], &["--storage", &database.url(), "--max-resident", &resident])?;
    println!("| stored grains | created per second | host, MiB | database |\n|---|---|---|---|");
    for step in 1..=10 {
        let created = load::touch(server.address(), &Call::add("counter", &format!("{step}-")), tenth)?;
        let size = sql(
            &database.url(),
            "SELECT pg_size_pretty(pg_database_size(current_database()))",
        )?;
        let mib = Usage::of(server.pid())?.all() / 1024;
        println!("| {} | {:.0} | {mib} | {size} |", step * tenth, created.rate());
    }
    Ok(())
}

/// Serves counters that are rows of a table, until it is killed.
pub(crate) fn serve_reference(url: &str) -> Outcome<()> {
    serve(
        url,
        &[ADD],
        Router::new().route("/v1/grains/counter/{key}/add", post(add)),
    )
}

/// Serves `routes` on connections that have prepared `statements`, until it is killed.
pub(crate) fn serve(url: &str, statements: &[&str], routes: Router<Arc<Pool>>) -> Outcome<()> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let mut connections = Vec::new();
            for _ in 0..POOL {
                let client = connect(url).await?;
                let prepared = try_join_all(statements.iter().map(|statement| client.prepare(statement))).await?;
                connections.push((client, prepared));
            }
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
            writeln!(std::io::stdout(), "granary ready http://{}", listener.local_addr()?)?;
            let routes = routes.with_state(Arc::new(Pool(Semaphore::new(POOL), connections.into())));
            Ok(axum::serve(listener.tap_io(|stream| drop(stream.set_nodelay(true))), routes).await?)
        })
}

async fn add(State(pool): State<Arc<Pool>>, Path(key): Path<String>, body: String) -> Result<String, StatusCode> {
    let [n]: [i64; 1] = serde_json::from_str(&body).map_err(|_| StatusCode::BAD_REQUEST)?;
    let row = pool.query(0, [Box::new(key), Box::new(n)]).await?;
    Ok(row.get::<_, i64>(0).to_string())
}

impl Pool {
    /// Runs the statement at `index`, which returns one row.
    pub(crate) async fn query<const N: usize>(
        self: Arc<Self>,
        index: usize,
        values: [Box<dyn ToSql + Send + Sync>; N],
    ) -> Result<Row, StatusCode> {
        // In a task, so that a client that disconnects does not take a connection with it.
        let row = tokio::spawn(async move {
            let _permit = self.0.acquire().await;
            let (client, statements) = self.1.lock().ok()?.pop()?;
            let values = values.each_ref().map(|value| &**value as &(dyn ToSql + Sync));
            let row = client.query_one(&statements[index], &values).await;
            self.1.lock().ok()?.push((client, statements));
            row.inspect_err(|error| eprintln!("PostgreSQL: {error:?}")).ok()
        });
        row.await.ok().flatten().ok_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl Database {
    fn create() -> Outcome<Database> {
        let server = std::env::var("GRANARY_BENCH_POSTGRES");
        let server = server.map_err(|_| "set GRANARY_BENCH_POSTGRES to the URL of a PostgreSQL server")?;
        let name = format!("granary_bench_{}", std::process::id());
        sql(&server, &format!("CREATE DATABASE {name}"))?;
        Ok(Database { server, name })
    }

    fn url(&self) -> String {
        let separator = if self.server.contains('?') { '&' } else { '?' };
        format!("{}{separator}dbname={}", self.server, self.name)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Err(error) = sql(&self.server, &format!("DROP DATABASE {} WITH (FORCE)", self.name)) {
            eprintln!("cannot drop the database {}: {error}", self.name);
        }
    }
}

async fn connect(url: &str) -> Outcome<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Runs a statement, and returns the first value that it gives.
pub(crate) fn sql(url: &str, statement: &str) -> Outcome<String> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let messages = connect(url).await?.simple_query(statement).await?;
            let value = messages.iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0),
                _ => None,
            });
            Ok(value.unwrap_or_default().to_owned())
        })
}
