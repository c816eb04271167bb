//! Rolling updates that wait only for `/readyz`.

use granary_tests::bucket::text;
use granary_tests::recovery::{archive, next_point};
use granary_tests::secrets::{self, Key};
use granary_tests::{Cluster, Host, cli, wait};

fn restart(host: &mut Host) {
    assert!(host.stop().success());
    host.start_again();
    wait::until("the host is ready", || {
        (host.client().fetch("/readyz").status == 200).then_some(())
    });
}

#[test]
fn a_rolling_update_leaves_no_gap_in_the_archive() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(3, &["--archive", text(directory.path()), "--archive-interval", "1s"]);
    cluster.deploy("counter");
    next_point(&cluster.hosts[0]);
    wait::until("the first base is complete", || {
        (archive(&cluster.hosts[0])["writing_images"] == false).then_some(())
    });
    next_point(&cluster.hosts[0]);
    let gaps = archive(&cluster.hosts[0])["gaps"].take();
    for at in 0..3 {
        restart(&mut cluster.hosts[at]);
        cluster.hosts[at].client().call("counter/a/add", "[1]").expect(200);
    }
    next_point(&cluster.hosts[0]);
    assert_eq!(archive(&cluster.hosts[0])["gaps"], gaps);
}

#[test]
fn every_host_can_read_every_secret_throughout_a_rotation_of_the_key() {
    let (old, new) = (Key::of("a"), Key::of("b"));
    let mut cluster = Cluster::start_with(3, &old.flags());
    let is_readable = |cluster: &Cluster| {
        cluster
            .running()
            .all(|host| host.metric("granary_secrets_without_key") == Some(0.0))
    };
    for at in 0..3 {
        let host = &mut cluster.hosts[at];
        host.set_flag("--secret-key-file", new.flags()[1]);
        host.add_flags(&["--previous-secret-key-file", old.flags()[1]]);
        if at > 0 {
            // By a host that has the new key, while others lack it.
            secrets::set(&cluster.hosts[0], "fetcher", &format!("key{at}"), "https://example.com").ok();
        } else {
            secrets::set(&cluster.hosts[1], "fetcher", "first", "https://example.com").ok();
        }
        assert!(is_readable(&cluster));
        restart(&mut cluster.hosts[at]);
        assert!(is_readable(&cluster));
    }
    for host in &cluster.hosts {
        wait::until_equal("all secrets have the new key", Some(0.0), || {
            host.metric("granary_secrets_on_previous_key")
        });
    }
    cluster.hosts[0].set_flag("--previous-secret-key-file", new.flags()[1]);
    restart(&mut cluster.hosts[0]);
    assert!(is_readable(&cluster));

    let host = &mut cluster.hosts[0];
    host.set_flag("--secret-key-file", old.flags()[1]);
    host.set_flag("--previous-secret-key-file", old.flags()[1]);
    restart(host);
    let status = cli::granary(host, &["status"]);
    assert!(status.ok().contains("secrets 3 cannot be decrypted"), "{status:?}");
}
