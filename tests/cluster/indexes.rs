//! Rows, indexes and the change feed on three hosts. The scenarios are in the test kit, and share a cluster to save time.

mod embedded;

use std::sync::atomic::{AtomicBool, Ordering};

use granary_tests::indexes::model::Model;
use granary_tests::indexes::users::{self, Access};
use granary_tests::indexes::{EVICTING, Members, counts, deploys, feed, lists, lookups, unique};
use granary_tests::{Cluster, Host, Request, built, releases, wait};
use serde_json::{Value, json};

/// Only an active grain can move, and these hosts may evict it again before the order arrives.
fn migrate(cluster: &Cluster, key: &str, to: usize) {
    let members = Members::on(&cluster.hosts, "member");
    let order = json!({"type": "member", "key": key, "host": cluster.id(to)});
    let order = Request::new("POST", "/v1/cluster/migrate").body(order.to_string());
    wait::until_equal("the grain has moved", 200, || {
        members.call(key, "touch", json!([])).expect(200);
        cluster.hosts[0].owner().send(&order).status
    });
}

/// A profile whose note only the second revision makes unique.
fn noted() -> Value {
    json!([null, "red", 1, [], "same"])
}

fn until_awaited(members: &Members<'_>, host: &str) {
    wait::until("the check names the host", || {
        let page = members.find("by_note", json!({})).json();
        assert_ne!(page["complete"], true, "{page}");
        page["missing"].to_string().contains(host).then_some(())
    });
}

/// Removes a host that is down. On PostgreSQL that happens by itself.
fn remove(cluster: &Cluster, host: &str) {
    let (first, request) = (
        &cluster.hosts[0],
        Request::new("DELETE", format!("/v1/cluster/hosts/{host}")),
    );
    wait::until_equal("the host is removed", true, || {
        first.database_url().is_some() || first.owner().send(&request).json()["removed"] == true
    });
}

#[test]
fn slow_every_host_finds_watches_and_guards_the_same_rows() {
    let access = Access::generate();
    let cluster = Cluster::start_with(3, &[&access.flags()[..], &EVICTING].concat());
    let hosts = &cluster.hosts;
    lookups::run_no_guest_code(hosts);
    lookups::select_and_order_rows(hosts);
    lookups::bad_rows_change_nothing(hosts);
    lookups::cursors_name_only_returned_rows(hosts);
    feed::scans_and_then_follows(hosts);
    users::see_only_what_the_rule_names(hosts, &access);
    counts::have_each_grain_once(hosts, &access);
    let members = Members::deployed(hosts, "member");
    lookups::work_from_grains(&members);
    counts::work_from_grains(&members);
    unique::one_rival_wins(&members);
    unique::values_are_freed(&members);
    unique::early_claims_last_for_their_turn(&members);
    unique::no_way_leads_to_a_duplicate(&members);
    lists::follow_their_first_page(hosts);
    deploys::a_new_unique_index_lists_duplicates(hosts);
    deploys::a_changed_computation_makes_a_new_property(hosts);
    deploys::a_deploy_names_the_rows_that_do_not_fit(hosts);
    deploys::a_dry_run_predicts_the_duplicates_of_an_import(hosts);
    deploys::a_deleted_type_leaves_no_row(hosts);
    deploys::only_a_changed_row_upgrades_idle_grains(hosts);
    deploys::a_new_version_waits_for_rows_that_were_null(hosts);
    deploys::change_indexes_under_load(hosts);
}

#[test]
fn slow_lookups_and_the_feed_agree_with_a_model_while_hosts_come_and_go() {
    let mut cluster = Cluster::start_with(3, &EVICTING);
    let mut model = Model::deploy(&cluster.hosts);
    model.round(&cluster.hosts, "new");
    Members::on(&cluster.hosts, "member").until_evicted();
    model.round(&cluster.hosts, "evicted");
    for (number, key) in model.keys().enumerate() {
        migrate(&cluster, key, number % 3);
    }
    model.round(&cluster.hosts, "migrated");

    model.write(&cluster.hosts);
    cluster.hosts[2].kill();
    model.round(&cluster.hosts, "a host is down");
    model.switch_revision(&cluster.hosts);
    model.round(&cluster.hosts, "deployed without it");
    cluster.hosts[2].start_again();
    cluster.settle();
    model.round(&cluster.hosts, "it is back, and has missed writes and the deploy");

    cluster.join();
    model.round(&cluster.hosts, "a host is joining");
    cluster.settle();
    model.switch_revision(&cluster.hosts);
    model.round(&cluster.hosts, "rolled back on four hosts");

    let drain = Request::new("POST", "/v1/cluster/drain");
    cluster.hosts[1].owner().send(&drain).expect(202);
    model.round(&cluster.hosts, "a host is draining");
    let drained = cluster.id(1);
    wait::until("the host has left", || {
        let view = cluster.hosts[0].view();
        let mut members = view["members"].as_array().unwrap().iter();
        (!members.any(|it| it["host"] == drained && it["in_configuration"] == true)).then_some(())
    });
    assert!(cluster.hosts.remove(1).stop().success());
    cluster.settle();
    model.round(&cluster.hosts, "drained");
}

#[test]
fn slow_a_host_that_cannot_run_a_unique_index_adds_no_duplicate_to_it() {
    let mut cluster = Cluster::start(3);
    // It has the machine code of the first revision, and cannot compile the second.
    let lagging = cluster.join_with(&["--compile-deadline", "1ms"]);
    cluster.settle();
    let id = cluster.id(lagging);
    Members::deployed(&cluster.hosts, "member");
    let others = Members::on(&cluster.hosts[..lagging], "member");
    let second = releases::revised(&built::module_bytes("member-2"), 1);
    let deploy = Request::new("PUT", "/v1/modules/member?allow_breaking=true").body(second);
    others.send(&deploy).expect(201);
    until_awaited(&others, &id);
    let lookup = others.lookup("by_note", &json!({}));
    assert_eq!(
        cluster.hosts[lagging].client().send(&lookup).json()["code"],
        "overloaded"
    );

    cluster.hosts[lagging].kill();
    remove(&cluster, &id);
    let others = Members::on(&cluster.hosts, "member");
    others.try_set("first", &noted()).expect(200);
    others.until_complete();

    cluster.hosts[lagging].start_again();
    cluster.settle();
    let mut numbers = 0..;
    wait::until("a grain on that host is told why it cannot have the value", || {
        let path = format!("member/late-{}/set", numbers.next()?);
        let reply = cluster.hosts[lagging].client().call(&path, &noted().to_string());
        assert_ne!(reply.status, 200);
        reply
            .text()
            .contains("does not run the revision with the unique index")
            .then_some(())
    });
    let others = Members::on(&cluster.hosts[..lagging], "member");
    others.until_complete();
    assert_eq!(others.keys("by_note", json!({"equals": ["same"]})), ["first"]);
}

#[test]
fn slow_a_unique_index_is_not_checked_again_for_a_new_host_or_another_revision() {
    let mut cluster = Cluster::start(2);
    let checks = |cluster: &Cluster| -> usize {
        let logs = cluster.hosts.iter().map(Host::log);
        logs.map(|log| log.matches("checked a unique index").count()).sum()
    };
    Members::deployed(&cluster.hosts, "member").set("ann", Some("ann"), "red", 1);
    wait::until("the check is logged", || (checks(&cluster) > 0).then_some(()));
    cluster.join();
    cluster.settle();
    let (members, before) = (Members::on(&cluster.hosts, "member"), checks(&cluster));
    let next = releases::revised(&built::module_bytes("member"), 1);
    members.until_current(&members.send(&Request::new("PUT", "/v1/modules/member").body(next)));
    members.until_complete();
    for key in ["ann", "bob", "cy"] {
        members.set(key, Some(&key.to_uppercase()), "red", 2);
    }
    members.until_complete();
    cluster.hosts.iter_mut().for_each(Host::kill);
    assert_eq!(checks(&cluster), before);
}

#[test]
fn slow_a_new_unique_index_is_checked_without_a_lookup_and_waits_for_the_turns_before_it() {
    let hosts = [Host::start()];
    let (members, mut client) = (Members::on(&hosts, "member"), hosts[0].client());
    members.deploy("member", "").expect(201);
    wait::until("the check is logged", || hosts[0].log().find("checked a unique index"));
    members.set("a", Some("Zed"), "red", 1);
    let reserve = Request::new("POST", "/v1/grains/member/b/reserve_until").body(r#"["Zoe", "gate"]"#);
    client.write(&reserve).unwrap();
    wait::until_equal("the turn runs", 1, || members.call("gate", "add", json!([0])).integer());
    members.deploy_second();
    assert_eq!(members.find("by_initial", json!({})).value()["complete"], false);
    members.call("gate", "add", json!([-1])).expect(200);
    client.read().unwrap().expect(200);
    members.until_duplicate("by_initial", &["a", "b"]);
}

#[test]
fn slow_a_claim_does_not_wait_for_an_index_that_is_dropped() {
    let cluster = Cluster::start(3);
    let members = Members::deployed(&cluster.hosts, "member");
    members.deploy_second();
    members.until_complete();
    let is_dropped = &AtomicBool::new(false);
    let write = |writer: usize| {
        let mut client = cluster.hosts[writer % 3].client();
        for number in (0..10_000).take_while(|_| !is_dropped.load(Ordering::Relaxed)) {
            let profile = json!([null, "red", 1, [], format!("{writer}-{number}")]);
            client
                .call(&format!("member/{writer}/set"), &profile.to_string())
                .expect(200);
        }
    };
    std::thread::scope(|scope| {
        (0..12).for_each(|writer| drop(scope.spawn(move || write(writer))));
        wait::until_equal("all are writing", 12, || members.keys("by_team", json!({})).len());
        members.roll_back();
        is_dropped.store(true, Ordering::Relaxed);
    });
}
