//! The fixture `transactions`: hosts that were killed in the middle of two-phase commit.
//!
//! A transaction passes through its stages in milliseconds, so the recorder keeps its later commits from being stored.
//! It then proves that the intents are there, since a fixture without them would pass every check.

use std::process::Command;

use granary_tests::releases::stores::Store;
use granary_tests::releases::transactions::{self, DECIDED, Payment, UNDECIDED};
use granary_tests::releases::{Release, get};
use granary_tests::{Client, Host, cli, disk, wait};
use serde_json::{Value, json};

use crate::modules::{self, DEPOT};
use crate::staging::{Database, Staging};

pub(crate) fn record(release: &Release) {
    let (staging, depot) = (Staging::new(), modules::build_rust(release, DEPOT));
    let mut host = wait::until("a host is killed before its decision", || kill_undecided(&depot));
    staging.add_directory(&mut host);
    staging.add_facts(Store::Directory, &json!({ "has_decided": false }));

    let database = Database::new();
    let mut on_postgres = database.start_host(&[], &host);
    transactions::fill(&on_postgres, &depot);
    let limits = commit_limits(&database);
    let _clients = stop_at(&database, &on_postgres, &limits);
    staging.add_backup(&on_postgres);
    on_postgres.kill();
    database.sql("DROP FUNCTION public.refuse CASCADE");
    assert_stored(&database, &limits);
    staging.add_database(&database, &mut on_postgres);
    for store in [Store::Backup, Store::Database] {
        staging.add_facts(store, &json!({ "has_decided": true }));
    }
    staging.compress(&release.archive("transactions"));
}

/// Lets the log's sync hang, so that only the first group of a payment's commits is written. Returns the killed host,
/// unless that group has the decision too.
fn kill_undecided(depot: &[u8]) -> Option<Host> {
    let mut host = Host::prepared(&[]);
    disk::prepare(&mut host);
    host.start_again();
    transactions::fill(&host, depot);
    let commits = |host: &Host| UNDECIDED.payees.map(|key| status(host, key)["seq"].as_u64().unwrap());
    let before = commits(&host);
    disk::slow_down(&host, "log", disk::HUNG);
    let _client = begin(&host, &UNDECIDED);
    host.until_metric("granary_transactions_committed_total", 1.0);
    host.kill();

    let mut copy = Host::prepared(&[]);
    cli::run(Command::new("cp").arg("-a").arg(host.data()).arg(copy.data())).ok();
    copy.start_again();
    let is_aborted = UNDECIDED.balances(&copy) == Payment::BEFORE;
    // One commit has stored the intent, and the copy has made another to discard it.
    let has_prepared = std::iter::zip(before, commits(&copy)).any(|(before, after)| after == before + 2);
    (is_aborted && has_prepared).then_some(host)
}

/// The last commit that each grain may store: a payee its intent, and only the root of [`DECIDED`] its decision.
fn commit_limits(database: &Database) -> Vec<(&'static str, u64)> {
    let payees = [UNDECIDED.payees, DECIDED.payees].concat();
    let further = payees.into_iter().map(|key| (key, 1));
    let further = further.chain([(UNDECIDED.root, 0), (DECIDED.root, 1)]);
    further.map(|(key, more)| (key, stored(database, key) + more)).collect()
}

/// Begins both payments, and has the database refuse commits beyond the limits as it refuses those of a former owner.
fn stop_at(database: &Database, host: &Host, limits: &[(&str, u64)]) -> [Client; 2] {
    let cases = String::from_iter(limits.iter().map(|(key, seq)| format!("WHEN '{key}' THEN {seq} ")));
    database.sql(&format!(
        "CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER refuse BEFORE UPDATE ON granary.grains FOR EACH ROW \
         WHEN (NEW.seq > CASE encode(NEW.key, 'escape') {cases} END) EXECUTE FUNCTION public.refuse()"
    ));
    let clients = [UNDECIDED, DECIDED].map(|payment| begin(host, &payment));
    assert_stored(database, limits);
    for payee in UNDECIDED.payees {
        wait::until_equal("the payee has prepared", true, || {
            status(host, payee)["intent"].is_object()
        });
    }
    clients
}

fn assert_stored(database: &Database, limits: &[(&str, u64)]) {
    for (key, seq) in limits {
        wait::until_equal(&format!("{key} has its last commit"), *seq, || stored(database, key));
    }
}

fn stored(database: &Database, key: &str) -> u64 {
    let seq = database.sql(&format!("SELECT seq FROM granary.grains WHERE key = '{key}'"));
    seq.parse().unwrap()
}

/// Returns the connection, which has to stay open.
fn begin(host: &Host, payment: &Payment) -> Client {
    let mut client = host.client();
    client.write(&payment.request()).unwrap();
    client
}

fn status(host: &Host, key: &str) -> Value {
    get(host, &format!("/v1/grains/depot/{key}"))
}
