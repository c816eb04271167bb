//! Rolling updates that wait only for `/readyz`, and what they and new hosts do to the archive.

use granary_tests::bucket::text;
use granary_tests::cluster::prepared_member;
use granary_tests::recovery::{archive, next_point};
use granary_tests::secrets::{self, Key};
use granary_tests::{Cluster, Host, cli, port, wait};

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
    for host in &mut cluster.hosts[..3] {
        restart(host);
        host.client().call("counter/a/add", "[1]").expect(200);
    }
    next_point(&cluster.hosts[0]);
    assert_eq!(archive(&cluster.hosts[0])["gaps"], gaps);
}

#[test]
fn slow_hosts_that_join_together_leave_no_gap_in_the_archive() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--archive", text(directory.path()), "--archive-interval", "100ms"];
    let mut cluster = Cluster::start_with(3, &flags);
    cluster.deploy("counter");
    cluster.hosts[0].client().call("counter/a/add", "[1]").expect(200);
    let is_imaged = |host: &Host| {
        next_point(host);
        (archive(host)["writing_images"] == false).then_some(())
    };
    wait::until("the base is complete", || is_imaged(&cluster.hosts[0]));
    let gaps = archive(&cluster.hosts[0])["gaps"].take();
    // Long enough that both get into one configuration.
    for host in &mut cluster.hosts {
        host.set_flag("--cluster-join-after", "2s");
        restart(host);
    }
    let mut new = [(); 2].map(|()| prepared_member(port::own(), &flags));
    std::thread::scope(|scope| {
        for host in &mut new {
            host.set_flag("--cluster-join-after", "2s");
            host.join_with(&cluster.token());
            scope.spawn(|| host.start_again());
        }
    });
    cluster.hosts.extend(new);
    cluster.settle();
    wait::until("the base is complete", || is_imaged(&cluster.hosts[0]));
    assert_eq!(archive(&cluster.hosts[0])["gaps"], gaps);
}

#[test]
fn slow_a_copy_of_a_whole_cluster_stays_away_from_the_archive_when_its_writer_changes() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--archive", text(directory.path()), "--archive-interval", "100ms"];
    let mut cluster = Cluster::start_with(3, &flags);
    cluster.deploy("counter");
    next_point(&cluster.hosts[0]);
    let writer = (0..3).min_by_key(|at| cluster.id(*at)).unwrap();
    let (data, copy) = (
        cluster.hosts[writer].data(),
        cluster.hosts[writer].scratch().join("archive-writer"),
    );
    wait::until("the lowest host has written", || {
        std::fs::copy(data.join("archive-writer"), &copy).ok()
    });
    restart(&mut cluster.hosts[writer]);
    next_point(&cluster.hosts[writer]);
    // Another host writes last. The copy's host then has only its own entry in the manifest to go by.
    assert!(cluster.hosts[writer].stop().success());
    next_point(&cluster.hosts[(writer + 1) % 3]);
    std::fs::copy(copy, data.join("archive-writer")).unwrap();
    cluster.hosts[writer].start_again();
    wait::until("the host knows that it is a copy", || {
        archive(&cluster.hosts[writer])["error"]
            .as_str()
            .filter(|it| it.contains("is a copy"))
            .map(drop)
    });
}

#[test]
fn slow_every_host_can_read_every_secret_throughout_a_rotation_of_the_key() {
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
