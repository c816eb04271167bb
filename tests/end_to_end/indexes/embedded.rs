//! Rows in a data directory: what a restore and damage to the `rows` directory leave of them.

use std::path::Path;
use std::process::Command;

use granary_tests::cli::{granary, run};
use granary_tests::flip::flip_in;
use granary_tests::indexes::model::Model;
use granary_tests::recovery::{resume, start_restored};
use granary_tests::{Host, built};

type Damage = fn(&Path);

#[test]
fn a_restore_keeps_the_rows_and_resets_the_feed() {
    let old = [Host::start()];
    let mut model = Model::deploy(&old);
    model.round(&old, "before the backup");
    let backup = old[0].scratch().join("backup");
    granary(&old[0], &["backup", backup.to_str().unwrap()]).ok();
    // The consumer goes on to changes that the backup does not have.
    let mut later = model.clone();
    later.round(&old, "after the backup");
    model.table = later.table;
    assert_eq!(model.table.resets, 1);

    let mut new = [Host::prepared(&[])];
    let mut restore = Command::new(built::granary());
    run(restore.arg("restore").arg(backup).arg("--data").arg(new[0].data())).ok();
    start_restored(&mut new[0]);
    model.check(&new);
    assert_eq!(model.table.resets, 2);
    resume(&new[0]);
    model.round(&new, "restored");
}

#[test]
fn a_rows_directory_that_is_missing_or_damaged_is_rebuilt() {
    let mut hosts = [Host::start()];
    let mut model = Model::deploy(&hosts);
    let damages: [(&str, Damage); 3] = [
        ("a bit in the fullest file", |rows| drop(flip_in(rows))),
        ("a bit in `current`", |rows| drop(flip_in(&rows.join("current")))),
        ("no directory", |rows| std::fs::remove_dir_all(rows).unwrap()),
    ];
    for (name, damage) in damages {
        model.round(&hosts, name);
        // The consumer has yet to read these changes, deletions among them.
        model.write(&hosts);
        assert!(hosts[0].stop().success());
        damage(&hosts[0].data().join("rows"));
        hosts[0].start_again();
        model.check(&hosts);
    }
    model.round(&hosts, "rebuilt");
}
