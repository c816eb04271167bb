//! Rows, indexes and the change feed on one host. The scenarios are in the test kit, because clusters run them too.

mod embedded;

use granary_tests::cli::granary;
use granary_tests::indexes::model::Model;
use granary_tests::indexes::users::{self, Access};
use granary_tests::indexes::{EVICTING, Members, counts, deploys, feed, lists, lookups, unique};
use granary_tests::{Host, Request, built, releases, wait};

#[test]
fn lookups_and_the_feed_have_the_rows_until_their_type_is_deleted() {
    let hosts = [Host::start()];
    lookups::select_and_order_rows(&hosts);
    feed::scans_and_then_follows(&hosts);
    deploys::a_deleted_type_leaves_no_row(&hosts);
}

#[test]
fn lookups_counts_and_live_lists_show_each_caller_what_it_may_see() {
    let access = Access::generate();
    let hosts = [Host::start_with(&access.flags())];
    users::see_only_what_the_rule_names(&hosts, &access);
    counts::have_each_grain_once(&hosts, &access);
    counts::work_from_grains(&Members::deployed(&hosts, "member"));
    lists::follow_their_first_page(&hosts);
}

#[test]
fn slow_lookups_and_queries_of_the_row_method_run_no_guest_code() {
    lookups::run_no_guest_code(&[Host::start_with(&EVICTING)]);
}

#[test]
fn a_unique_value_never_has_two_holders() {
    let hosts = [Host::start()];
    let members = Members::deployed(&hosts, "member");
    unique::one_rival_wins(&members);
    unique::values_are_freed(&members);
    unique::early_claims_last_for_their_turn(&members);
    unique::no_way_leads_to_a_duplicate(&members);
}

#[test]
fn slow_deploys_change_rows_and_indexes() {
    let hosts = [Host::start()];
    deploys::only_a_changed_row_upgrades_idle_grains(&hosts);
    deploys::a_new_version_waits_for_rows_that_were_null(&hosts);
    deploys::change_indexes_under_load(&hosts);
}

#[test]
fn slow_a_rollback_rewrites_its_rows_after_a_crash() {
    const GRAINS: usize = 100;
    let mut hosts = [Host::start()];
    let parcels = Members::on(&hosts, "parcel");
    parcels.deploy("parcel", "").expect(201);
    let revised = releases::revised(&built::module_bytes("parcel"), 1);
    parcels
        .send(&Request::new("PUT", "/v1/modules/parcel").body(revised))
        .expect(201);
    for key in 0..GRAINS {
        parcels
            .call(&key.to_string(), "address", serde_json::json!(["fr", 1]))
            .expect(200);
    }
    parcels.roll_back();
    hosts[0].kill();
    hosts[0].start_again();
    for key in 0..GRAINS {
        wait::until_equal("an idle grain is rolled back", serde_json::json!(1), || {
            hosts[0].client().fetch(&format!("/v1/grains/parcel/{key}")).value()["revision"].take()
        });
    }
}

#[test]
fn slow_a_lost_module_with_generations_is_restored_by_its_upload() {
    let mut hosts = [Host::start()];
    let parcels = Members::on(&hosts, "parcel");
    parcels.deploy("parcel", "").expect(201);
    let stored = parcels.deploy("parcel-2", "").expect(201).json()["blake3"].take();
    parcels.call("a", "address", serde_json::json!(["fr", 1])).expect(200);
    hosts[0].kill();
    let file = hosts[0].data().join("modules").join(stored.as_str().unwrap());
    std::fs::write(file, "damaged").unwrap();
    hosts[0].start_again();
    let parcels = Members::on(&hosts, "parcel");
    assert_eq!(parcels.deploy("parcel-2", "").json()["blake3"], stored);
    assert_eq!(parcels.state("a")["country"], "fr");
}

#[test]
fn slow_a_dry_run_finds_unique_values_that_would_collide() {
    let hosts = [Host::start()];
    deploys::a_changed_computation_makes_a_new_property(&hosts);
    deploys::a_deploy_names_the_rows_that_do_not_fit(&hosts);
    deploys::a_dry_run_predicts_the_duplicates_of_an_import(&hosts);
    // A rollback cannot make a property new. No grain has the value yet that both of these would get.
    let members = Members::on(&hosts, "twins");
    members.deploy("member-2", "").expect(201);
    members.deploy("member", "?allow_breaking=true").expect(201);
    members.set("left", Some("ann "), "red", 1);
    members.set("right", Some("ann  "), "red", 1);
    let ended = granary(&hosts[0], &["rollback", "twins", "--dry-run", "--allow-breaking"]);
    let said = format!("{}{}", ended.expect(1).stdout, ended.stderr);
    assert!(
        said.contains("1 would fail to roll back") && said.contains("`name` differently, but"),
        "{said}"
    );
}

#[test]
fn lookups_and_the_feed_agree_with_a_model_across_crashes_and_deploys() {
    let mut hosts = [Host::start_with(&EVICTING)];
    let mut model = Model::deploy(&hosts);
    model.round(&hosts, "new");
    Members::on(&hosts, "member").until_evicted();
    model.round(&hosts, "evicted");
    model.write(&hosts);
    hosts[0].kill();
    hosts[0].start_again();
    model.check(&hosts);
    model.switch_revision(&hosts);
    model.round(&hosts, "deployed");
    // The crash interrupts the upgrades and the building of indexes.
    model.switch_revision(&hosts);
    hosts[0].kill();
    hosts[0].start_again();
    model.round(&hosts, "rolled back");
    model.round(&hosts, "settled");
}
