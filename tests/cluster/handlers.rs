//! HTTP handlers on hosts that do not have their grain.

use granary_tests::mounts::{APP, address, mount};
use granary_tests::{Client, Cluster, Request, wait};

#[test]
fn every_host_serves_a_mount_also_after_the_grains_host_has_died() {
    let mut cluster = Cluster::start_with(3, &APP);
    cluster.deploy("site");
    cluster.deploy("site-door");
    mount(&cluster.hosts[0], &["/door site-door"]);
    let post = |path: &str| Request::new("POST", path).body([0, 255]);
    for (at, host) in cluster.hosts.iter().enumerate() {
        let mut app = Client::new(address(host));
        let writes = (2 * at + 1).to_string();
        assert_eq!(app.send(&post("/door/store?a")).header("x-writes"), Some(&*writes));
        assert_eq!(app.send(&post("/door/slow?a")).expect(200).body, [0, 255]);
        assert_eq!(app.fetch("/door/show?a").value()["caller"]["kind"], "anonymous");
    }

    let holder = cluster.holder("site/a");
    cluster.hosts[holder].kill();
    let mut app = Client::new(address(cluster.running().next().unwrap()));
    wait::until("another host has the grain", || {
        (app.fetch("/door/show?a").status == 200).then_some(())
    });
    assert_eq!(app.send(&post("/door/store?a")).header("x-writes"), Some("7"));
}
