//! `granary dev` fails a read that changes the saved state. Other hosts do not check.

use std::fs;
use std::process::Command;

use granary_tests::cli::run;
use granary_tests::{Host, built};
use tempfile::TempDir;

use crate::own_crate::new;
use crate::typescript::{has_tools, link_packages, serve};

/// The build cannot see the change that `bump` makes.
const SCRIPT: &str = "
import { grain, type Int, read } from 'granary-sdk';

const raise = (box: { value: number }) => Reflect.set(box, 'value', box.value + 1);

@grain({ name: 'tally' })
export class Tally {
  private box = { value: 0 };

  add(n: Int): Int {
    this.box.value += n;
    return this.box.value;
  }

  @read
  get(): Int {
    return this.box.value;
  }

  @read
  bump(): Int {
    [this.box].forEach(raise);
    return this.box.value;
  }
}
";

#[test]
fn slow_only_granary_dev_fails_a_read_that_changes_the_state() {
    if !has_tools("read_checks::slow_only_granary_dev") {
        return;
    }
    let folder = TempDir::new().unwrap();
    let project = new(folder.path(), &["tally", "--lang", "typescript"]);
    link_packages(&project, "project", &["package.json"]);
    fs::create_dir(project.join("web")).unwrap();
    fs::write(project.join("src/index.ts"), SCRIPT).unwrap();
    let (dev, _, mut client) = serve(&project);
    assert_eq!(client.call("tally/a/get", "").integer(), 0);
    assert_eq!(client.call("tally/a/add", "[5]").integer(), 5);
    assert_eq!(client.call("tally/a/bump", "").json()["code"], "effect_not_allowed");
    assert_eq!(client.call("tally/a/get", "").integer(), 5);
    assert_eq!(client.call("tally/a/add", "[1]").integer(), 6);
    drop(dev);

    let host = Host::start();
    let deploy = ["deploy", "--host", &format!("http://{}", host.address())];
    run(Command::new(built::granary()).args(deploy).current_dir(&project)).ok();
    assert_eq!(host.client().call("tally/a/add", "[5]").integer(), 5);
    assert_eq!(host.client().call("tally/a/bump", "").integer(), 6);
}
