//! Interrupted transactions, shipped applications and the modules of old editions survive in each store of a release.

use granary_tests::releases::stores::{Store, Stores};
use granary_tests::releases::{self, Release, application, editions, tasks, transactions};

#[test]
fn smoke_an_undecided_transaction_in_a_released_directory_is_undone() {
    check_transactions(&releases::with_applications()[0], &[Store::Directory]);
}

#[test]
fn released_transactions_end_wholly_or_not_at_all() {
    for (at, release) in releases::with_applications().iter().enumerate() {
        // The smoke test has the first release's directory.
        check_transactions(release, &Store::ALL[usize::from(at == 0)..]);
    }
}

#[test]
fn released_files_blobs_logs_and_revocations_survive() {
    for release in releases::with_applications() {
        let stores = Stores::of(&release, "application");
        let public_key = stores.path("public.pem");
        let flags = application::flags(public_key.to_str().unwrap());
        stores.check(&Store::ALL, &flags, |host, store| {
            application::check(host, &stores.facts(store));
        });
    }
}

#[test]
fn modules_of_old_editions_finish_their_work_and_keep_their_rules() {
    let stores = Stores::of(&releases::last_with_editions(), "editions");
    let (key, server) = (tasks::key(), editions::Server::bind());
    stores.check(&Store::ALL, &tasks::flags(&key), |host, store| {
        editions::check(host, store, &stores.facts(store), &server);
    });
}

fn check_transactions(release: &Release, selected: &[Store]) {
    let stores = Stores::of(release, "transactions");
    stores.check(selected, &[], |host, store| {
        transactions::check(host, &stores.facts(store));
    });
}
