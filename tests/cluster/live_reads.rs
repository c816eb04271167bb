//! Live reads whose sources are on other hosts, while those migrate and lose their host.

use granary_tests::Cluster;
use granary_tests::live_reads::{self, set, until_column, watch_column};
use serde_json::json;

#[test]
fn smoke_a_live_read_follows_its_sources_on_every_host_through_migration_and_a_crash() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("board");
    let hosts = Vec::from_iter(cluster.running());
    live_reads::a_page_follows_all_that_it_shows(&hosts);
    live_reads::a_failed_read_follows_its_callees(&hosts);

    let mut watchers = Vec::from_iter(hosts.iter().map(|host| watch_column(host)));
    set(&hosts, "a", Some("open"), 1);
    until_column(&mut watchers, 1, &json!([["a", 1]]));
    // Away from the page's grain, so that only the card's own notices can tell of its changes.
    let holder = (cluster.holder("board/main") + 1) % 3;
    cluster.migrate(0, "board/a", holder);
    for note in 2..4 {
        set(&hosts, "a", Some("open"), note);
        until_column(&mut watchers, 1, &json!([["a", note]]));
    }

    cluster.hosts[holder].kill();
    watchers.remove(holder);
    let hosts = Vec::from_iter(cluster.running());
    for note in 4..6 {
        set(&hosts, "a", Some("open"), note);
        until_column(&mut watchers, 1, &json!([["a", note]]));
    }
    set(&hosts, "b", Some("open"), 6);
    until_column(&mut watchers, 2, &json!([["a", 5], ["b", 6]]));
}
