//! `cargo xtask VERB`: everything that a contributor runs, one file a verb.
//!
//! **Not here:** anything that a user of the released binary needs.
#![allow(clippy::print_stdout, reason = "a command line talks on stdout")]

mod bench;
mod browser;
mod check;
mod counts;
mod cpu_time;
mod dashboard;
mod demo;
mod features;
mod fuzz;
mod guests;
mod host;
mod http;
// Not a dependency, because xtask must build while the SDK does not.
#[path = "../../../guest-sdk/testkit/src/launch.rs"]
#[allow(unreachable_pub, reason = "the test kit exports it")]
mod launch;
mod lint;
mod npm;
mod openapi;
mod package;
mod pgo;
mod plugin;
mod quick;
mod simulate;
mod soak;
mod test;
mod tidy;
mod work;
mod workspace;

use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [--once]   start a host, call a counter, kill -9 the host and verify the state (alias: `cargo demo`)
  test            run the smoke tier, which needs only Rust and a C compiler; --ci and --slow run the other tiers,
                  --all runs all three, and --virtual only the scenarios, without a host
  test NAME...    run the tests whose name contains NAME: -p PACKAGE, --test BINARY, --jobs N
  quick           run the check before a commit: format, tidy, goldens, generated references, the ceilings on tests
  test-shipped    run the `faults` and `cluster` tests against the `dist` binary
  guests          build the example and test guests for wasm32-wasip1
  check           run the pre-merge checks: format, tidy, lint, licences, clippy, rustdoc, bindings
  lint            check the Python, shell and JavaScript files; --fix corrects what it can
  tidy            check the project's own source rules
  counts          compare core's instruction and allocation counts with the baseline; --renew updates it
  fuzz TARGET     run a fuzz target: --seconds N, --keep adds new inputs to the corpus
  simulate [ARGS] run the cluster simulator: --seeds N, --seed S, --mutation M, --whole, --grains
  soak            run the long tests on an idle machine: --list, --only PART, --minutes N, --faults
  openapi         test the OpenAPI document against a live host: --seconds N, --planted
  dashboard       test the dashboard in Chromium: --times N, --screenshots DIR
  browser         test the examples in Chromium while a host is killed: --screenshots DIR
  package         build the release packages into target/package: --cross, --npm, --no-pgo, --binary FILE,
                  --out DIR, --test
  notices         print the licences of what the binary contains, which packages have as THIRD-PARTY
  pgo             build target/pgo/granary with profile-guided optimization, as `package` does
  bench [ARGS]    run the benchmarks: --quick, --only CASE, --peers
";

fn main() -> ExitCode {
    if let Some(code) = fuzz::around_rustc().or_else(test::around_test) {
        return code;
    }
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args.as_slice() {
        ["demo"] => demo::run(false),
        ["demo", "--once"] => demo::run(true),
        ["test", rest @ ..] => test::run(rest),
        ["test-shipped"] => soak::test_shipped(),
        ["guests"] => guests::run(),
        ["quick"] => quick::run(),
        ["check"] => check::run(),
        ["lint"] => lint::run(false),
        ["lint", "--fix"] => lint::run(true),
        ["tidy"] => tidy::run(),
        ["counts"] => counts::run(false),
        ["counts", "--renew"] => counts::run(true),
        ["fuzz", rest @ ..] => fuzz::run(rest),
        ["simulate", rest @ ..] => simulate::run(rest),
        ["soak", rest @ ..] => soak::run(rest),
        ["openapi", rest @ ..] => openapi::run(rest),
        ["dashboard", rest @ ..] => dashboard::run(rest),
        ["browser", rest @ ..] => browser::run(rest),
        ["package", rest @ ..] => package::run(rest),
        ["notices"] => package::print_notices(),
        ["pgo"] => pgo::run(),
        ["bench", rest @ ..] => bench::run(rest),
        ["help" | "--help" | "-h"] => {
            print!("{USAGE}");
            Ok(())
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("\nerror: {message}");
            ExitCode::FAILURE
        }
    }
}
