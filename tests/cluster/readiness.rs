//! `/readyz` follows a host's quorum, and waits for a new host's compiler.

use granary_tests::{Cluster, Host, wait};

fn status(host: &Host) -> u16 {
    host.client().fetch("/readyz").status
}

fn until_without_quorum(host: &Host, meanwhile: impl Fn()) {
    let reply = wait::until("the host is not ready", || {
        meanwhile();
        Some(host.client().fetch("/readyz")).filter(|reply| reply.status == 503)
    });
    assert!(reply.text().starts_with("no quorum"), "{}", reply.text());
    host.client().fetch("/healthz").expect(200);
}

#[test]
fn only_a_host_without_a_quorum_is_not_ready_and_it_recovers() {
    let mut cluster = Cluster::start_apart(3);
    let network = cluster.network.as_ref().unwrap();
    let majority_is_ready = || assert_eq!([1, 2].map(|at| status(&cluster.hosts[at])), [200; 2]);
    network.isolate(0);
    until_without_quorum(&cluster.hosts[0], majority_is_ready);
    network.heal();
    wait::until_equal("the host is ready again", 200, || status(&cluster.hosts[0]));

    // A host that starts while its peers are down is not ready either, until one of them returns.
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts[2].start_again();
    until_without_quorum(&cluster.hosts[2], || {});
    cluster.hosts[1].start_again();
    wait::until_equal("two of three hosts are ready", [200; 2], || {
        [1, 2].map(|at| status(&cluster.hosts[at]))
    });
}

#[test]
fn slow_a_new_host_is_ready_only_when_it_has_compiled_the_deployed_modules() {
    let mut cluster = Cluster::start(2);
    cluster.deploy("counter");
    let mut host = Host::prepared(&["--cluster-listen", "127.0.0.1:0", "--join", &cluster.token()]).compiling();
    host.start_again();
    wait::until_equal("the new host is ready", 200, || status(&host));
    let files = std::fs::read_dir(host.data().join("compiled")).unwrap();
    let code = files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|it| it == "code"));
    assert_eq!(code.count(), 1);
    cluster.hosts.push(host);
}
