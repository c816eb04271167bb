//! Hosts that keep their state in PostgreSQL. The soak also runs all other tests that way.

use granary_tests::postgres::{self, PASSWORD, Postgres};
use granary_tests::{Host, cli};

#[test]
fn a_host_that_is_killed_and_wiped_comes_back_from_the_database() {
    if !postgres::is_there("a_host_that_is_killed_and_wiped_comes_back_from_the_database") {
        return;
    }
    let postgres = Postgres::start().pooled();
    let database = postgres.create();
    let mut host = Host::start_with(&["--storage", &postgres.url(&database)]);
    host.deploy("counter");
    let mut client = host.client();
    for count in 1..=300 {
        assert_eq!(client.call("counter/a/add", "[1]").value(), count);
    }
    let status = cli::granary(&host, &["status"]);
    assert!(status.ok().contains(&format!("{database}, available")), "{status:?}");
    assert!(!format!("{status:?}{}{}", host.view(), host.log()).contains(PASSWORD));

    host.kill();
    host.wipe();
    host.start_again();
    assert_eq!(host.client().call("counter/a/add", "[1]").value(), 301);
}
