//! `granary`: the host and its command line, a verb a file.
//!
//! Exit codes: 0 done, 1 refused by a guest or a host, 2 wrong usage, 3 no host reached, 130 ended by Ctrl-C, 141
//! stdout's reader is gone.
#![warn(clippy::print_stderr)]

mod address;
mod app;
mod archive;
mod archive_flags;
mod authority;
mod backup;
mod backup_blobs;
mod balance;
mod bench;
mod blob_copy;
mod blob_files;
mod blob_flags;
mod blobs;
mod build;
mod bulk_upgrade;
mod call;
mod change;
mod changes;
mod client;
#[cfg(test)]
mod command_reference;
mod completions;
mod config;
mod count;
mod crate_types;
mod dead_letters;
mod deliveries;
mod deploy;
mod deploys;
mod describe;
mod dev;
mod doctor;
mod document;
mod drain;
mod early_answer;
mod embedded;
mod escape;
mod export;
mod feed;
mod file;
mod find;
mod flags;
mod footprint;
mod fork;
mod grain_toml;
mod grant;
mod help;
mod history;
mod http_limits;
mod import;
mod indexes;
mod init_hook;
mod inspect;
mod interrupt;
mod logging;
mod logs;
mod ls;
mod membership;
mod migrate;
mod mount;
mod new;
mod origin;
mod otlp;
mod outgoing;
mod output;
mod owner;
mod progress;
mod project;
mod query;
mod remove;
mod repair;
mod replacement;
mod restart;
mod restore;
mod restore_blobs;
mod restore_live;
mod resume;
mod revoke;
mod rm;
mod rollback;
mod rollout;
mod row_schema;
mod row_upgrades;
mod script;
mod secret;
mod selection;
mod send;
#[allow(clippy::print_stdout, reason = "a host says once that it is ready")]
mod serving;
mod settle;
mod signals;
mod sources;
mod static_dir;
mod statics;
mod status;
mod streams;
mod supervisor;
mod sync;
mod table;
mod task_result;
mod tasks;
mod tls;
mod token;
mod toml_error;
mod top;
mod type_config;
mod type_name;
mod units;
mod up;
mod user_token;
mod users;
mod when;
mod workers;
mod workspace;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

// Cargo.toml says why this is a dependency.
use serde_reflection as _;

use clap::error::{ContextKind, ContextValue};
use clap::{Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand};

/// Run stateful WebAssembly functions (grains) with durable memory
#[derive(Debug, Parser)]
#[command(
    name = "granary",
    version,
    arg_required_else_help = true,
    mut_subcommands(flags::lenient)
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a guest project in Rust or another language
    New(new::New),
    /// Serve the guests in this directory and redeploy them on every change
    Dev(dev::Dev),
    /// Start a host
    Up(Box<up::Up>),
    /// Check that this machine can run a host and suggest improvements
    Doctor(doctor::Doctor),
    /// Build the guests in this directory
    Build(build::Build),
    /// Deploy module files, or build and deploy the guests in this directory
    Deploy(deploy::Deploy),
    /// List the deploys, newest first, with the revisions that each has made
    Deploys(deploys::Deploys),
    /// Undo the last deploy, or roll some types back to their previous revisions
    Rollback(rollback::Rollback),
    /// Review the paths, files, origins and values that this project declares, and allow them
    Grant(grant::Grant),
    /// Manage the configuration values that a grain type can read
    #[command(subcommand)]
    Config(config::Config),
    /// Manage the secrets that a grain type can send in HTTP requests
    #[command(subcommand)]
    Secret(secret::Secret),
    /// Manage the origins that a grain type may send HTTP requests to
    #[command(subcommand)]
    Origin(origin::Origin),
    /// Make an HTTP handler public at a path, or list the mounts
    Mount(mount::Mount),
    /// Remove the mount at a path
    Unmount(mount::Unmount),
    /// Call a grain method and print the result
    Call(call::Call),
    /// Send a durable message to a grain without waiting for it to run
    Send(send::Send),
    /// Print the value of a read method, and again whenever it changes
    Watch(streams::Watch),
    /// Print the events that a grain publishes to a topic
    Subscribe(streams::Subscribe),
    /// List, inspect, await, cancel, retry or kill tasks
    Tasks(tasks::Tasks),
    /// List, retry or drop messages that kept failing
    DeadLetters(dead_letters::DeadLetters),
    /// Pause or resume a grain's deliveries, or drop its pending messages
    Deliveries(deliveries::Deliveries),
    /// Measure the throughput and latency of a method
    Bench(bench::Bench),
    /// Run a read method on every grain of a type and aggregate the results
    Query(query::Query),
    /// Look up rows in an index
    Find(Box<find::Find>),
    /// Count the grains in a range of an index
    Count(Box<count::Count>),
    /// Show whether a type's indexes are complete, and what they lack
    Indexes(indexes::Indexes),
    /// Print the rows of a type that have changed, as JSON lines with cursors
    Changes(changes::Changes),
    /// Keep a PostgreSQL table current with the rows of a type
    Sync(sync::SyncTable),
    /// List grain types, or the keys of one type
    #[command(alias = "list")]
    Ls(ls::Ls),
    /// Show a type's methods, topics and indexes, and who may use them
    Describe(describe::Describe),
    /// Show a grain's status or state
    Inspect(inspect::Inspect),
    /// List, download or delete a grain's blobs, and manage their store
    #[command(subcommand)]
    Blobs(blobs::Blobs),
    /// Write the state of every grain of a type as JSON lines
    Export(export::Export),
    /// Create or overwrite grains from JSON lines
    Import(import::Import),
    /// List a grain's archived commits and what each changed
    History(history::History),
    /// Copy a grain's state to a new key or to another host
    Fork(fork::Fork),
    /// Show the busiest grains in the cluster
    ///
    /// LINEAR MEM is the size of a grain's linear memory, which --memory-limit bounds. Grains of a type share the pages that they
    /// have not changed, so a small grain takes far less of its host.
    Top(top::Top),
    /// Show guest logs
    Logs(logs::Logs),
    /// Check and repair the data directory of a stopped host
    Repair(repair::Repair),
    /// Take a consistent backup of a running host or cluster
    Backup(backup::Backup),
    /// Make a new host from a backup or archive, or restore grains in a running cluster
    Restore(restore::Restore),
    /// Resume the schedules and outgoing HTTP of a restored cluster
    Resume(resume::Resume),
    /// Commit or abort the intent of a grain whose transaction has lost its root
    Settle(settle::Settle),
    /// Show or verify a backup or archive
    #[command(subcommand)]
    Archive(archive::Archive),
    /// Restart a host with a new binary or settings, keeping grains in memory
    Restart(restart::Restart),
    /// Restart the cluster one host at a time, stopping at the first failure
    Rollout(rollout::Rollout),
    /// Delete a grain, or a type with all its grains
    Rm(rm::Rm),
    /// Show the status of a host, its cluster and the deployed types
    Status(status::Status),
    /// Print a join token for one new host
    Token(token::Token),
    /// Print a token for an end user; works only with `granary dev`
    UserToken(user_token::UserToken),
    /// End one session of an end user, or all of them
    Revoke(revoke::Revoke),
    /// Rotate the cluster's certificate authority
    Authority(authority::Authority),
    /// Move all grains and replicas off a host so that it can be stopped
    Drain(drain::Drain),
    /// Remove a host that is down, and rebuild its replicas on the others
    Remove(remove::Remove),
    /// Give up the disks of all hosts that are down, and serve their slots from the last replica
    Recover(remove::Recover),
    /// Show recent or planned load-balancing moves
    Balance(balance::Balance),
    /// Move a grain to another host
    #[command(visible_alias = "move")]
    Migrate(migrate::Migrate),
    /// Generate a shell completion script
    Completions(completions::Completions),
}

/// The word by which a host starts itself to compile a module. No verb for people.
const COMPILE_CHILD: &str = "compile-child";
/// The word by which the TypeScript SDK's test host starts the grain engine.
const TEST_ENGINE: &str = "test-engine";

/// How a host is reached.
#[derive(Args, Clone, Debug)]
struct Target {
    /// Host URL, with a proxy's sub-path if there is one
    #[arg(
        long,
        env = "GRANARY_HOST",
        value_name = "URL",
        default_value = "http://127.0.0.1:7777"
    )]
    host: String,
    /// Access token, if the host requires one
    #[arg(long, env = "GRANARY_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// PEM certificates to trust for an https:// host, in addition to the system's
    #[arg(long, env = "GRANARY_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Connect through the admin socket in this data directory instead of --host; its owner needs no token
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Target {
    /// The host that serves on a data folder of this user's.
    fn of_folder(data: &Path) -> Target {
        Target {
            host: String::new(),
            token: None,
            ca_file: None,
            data: Some(data.to_owned()),
        }
    }
}

/// Why a verb failed.
#[derive(Debug)]
enum Failure {
    /// A guest or a host refused; the text says what and why.
    Refused(String),
    /// A host can't serve the request now, and may soon.
    NotNow(String),
    /// The command line makes no sense.
    Usage(String),
    /// Nobody answers.
    Unreachable(String),
    /// Ctrl-C was pressed; the text says what goes on all the same.
    Interrupted(String),
}

impl Failure {
    fn code(&self) -> u8 {
        match self {
            Failure::Refused(_) | Failure::NotNow(_) => 1,
            Failure::Usage(_) => 2,
            Failure::Unreachable(_) => 3,
            Failure::Interrupted(_) => interrupt::INTERRUPTED,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Failure::Refused(text)
        | Failure::NotNow(text)
        | Failure::Usage(text)
        | Failure::Unreachable(text)
        | Failure::Interrupted(text)) = self;
        f.write_str(text)
    }
}

/// All commands, with their help pages.
fn definition() -> Command {
    help::with_pages(Cli::command())
}

/// Parses a command line. A usage error would repeat a misplaced URL, and with it a password.
fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let command = [1, 2].map(|at| words.get(at).map(|word| word.display().to_string()).unwrap_or_default());
    let matches = definition().try_get_matches_from(words);
    matches.and_then(|it| Cli::from_arg_matches(&it)).map_err(|mut error| {
        help::hints::add_to(&mut error, &command);
        for kind in [
            ContextKind::InvalidArg,
            ContextKind::InvalidValue,
            ContextKind::InvalidSubcommand,
        ] {
            if let Some(ContextValue::String(word)) = error.get(kind)
                && let Some((scheme, rest)) = word.split_once("://")
                && (rest.contains('@') || rest.contains("password="))
            {
                error.insert(kind, ContextValue::String(format!("{scheme}://...")));
            }
        }
        error
    })
}

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == COMPILE_CHILD) {
        signals::unblock();
        return granary_host::wasm::compile_child();
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == TEST_ENGINE) {
        granary_bridge::serve();
    }
    let command_line = parse(std::env::args_os().collect()).unwrap_or_else(|error| error.exit());
    let done = match command_line.verb {
        Verb::New(new) => new.run(),
        Verb::Dev(dev) => dev.run(),
        Verb::Up(up) => up.run(),
        Verb::Doctor(doctor) => doctor.run(),
        Verb::Build(build) => build.run(),
        Verb::Deploy(deploy) => deploy.run(),
        Verb::Deploys(deploys) => deploys.run(),
        Verb::Rollback(rollback) => rollback.run(),
        Verb::Config(config) => config.run(),
        Verb::Secret(secret) => secret.run(),
        Verb::Origin(origin) => origin.run(),
        Verb::Grant(grant) => grant.run(),
        Verb::Mount(mount) => mount.run(),
        Verb::Unmount(unmount) => unmount.run(),
        Verb::Call(call) => call.run(),
        Verb::Send(send) => send.run(),
        Verb::Watch(watch) => watch.run(),
        Verb::Subscribe(subscribe) => subscribe.run(),
        Verb::Tasks(tasks) => tasks.run(),
        Verb::DeadLetters(dead_letters) => dead_letters.run(),
        Verb::Deliveries(deliveries) => deliveries.run(),
        Verb::Bench(bench) => bench.run(),
        Verb::Query(query) => query.run(),
        Verb::Find(find) => find.run(),
        Verb::Count(count) => count.run(),
        Verb::Indexes(indexes) => indexes.run(),
        Verb::Changes(changes) => changes.run(),
        Verb::Sync(sync) => sync.run(),
        Verb::Balance(balance) => balance.run(),
        Verb::Ls(ls) => ls.run(),
        Verb::Describe(describe) => describe.run(),
        Verb::Inspect(inspect) => inspect.run(),
        Verb::Blobs(blobs) => blobs.run(),
        Verb::Export(export) => export.run(),
        Verb::Import(import) => import.run(),
        Verb::History(history) => history.run(),
        Verb::Fork(fork) => fork.run(),
        Verb::Top(top) => top.run(),
        Verb::Logs(logs) => logs.run(),
        Verb::Repair(repair) => repair.run(),
        Verb::Backup(backup) => backup.run(),
        Verb::Restore(restore) => restore.run(),
        Verb::Resume(resume) => resume.run(),
        Verb::Settle(settle) => settle.run(),
        Verb::Archive(archive) => archive.run(),
        Verb::Restart(restart) => restart.run(),
        Verb::Rollout(rollout) => rollout.run(),
        Verb::Rm(rm) => rm.run(),
        Verb::Status(status) => status.run(),
        Verb::Token(token) => token.run(),
        Verb::UserToken(user_token) => user_token.run(),
        Verb::Revoke(revoke) => revoke.run(),
        Verb::Authority(authority) => authority.run(),
        Verb::Drain(drain) => drain.run(),
        Verb::Remove(verb) => verb.run(),
        Verb::Recover(verb) => verb.run(),
        Verb::Migrate(migrate) => migrate.run(),
        Verb::Completions(completions) => completions.run(),
    };
    done.map_or_else(|failure| report(&failure), |()| ExitCode::SUCCESS)
}

fn report(failure: &Failure) -> ExitCode {
    output::note!("granary: {failure}");
    let root = definition();
    if let Some(hint) = help::hints::taken_as_name(&root, &root.clone().get_matches()) {
        output::note!("granary: {hint}");
    }
    ExitCode::from(failure.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn the_contract_s_verbs_and_flags_are_there() {
        for line in [
            "granary new counter --template bank --sdk ../guest-sdk",
            "granary dev --package counter --listen 127.0.0.1:0",
            "granary up --data d --listen 127.0.0.1:0",
            "granary up --data d --listen 0.0.0.0:7777 --insecure",
            "granary up --token-file t --allow-host a --allow-host b --allow-origin https://c",
            "granary doctor --data d --listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 --json",
            "granary deploy",
            "granary build guests --package counter",
            "granary deploy counter.wasm --type clicks --host http://h:1 --wait 10s",
            "granary deploy -p counter",
            "granary deploy --now --allow-breaking --json",
            "granary deploy a.wasm b.wasm --allow a.get,b.put --allow-stuck --allow-dead-letters",
            "granary deploys --json",
            "granary rollback --deploy 5 --dry-run --sample 3",
            "granary rollback counter",
            "granary rollback counter --now --json",
            "granary call counter/a add n=1 m=2 --host http://h:1",
            "granary call counter/a get --json",
            "granary bench counter/a add n=1 --connections 8 --seconds 2 --keys 100 --json",
            "granary query player summary n=1 --reduce top(5) --path /score --where /level>2 --deadline 2s --json",
            "granary find ticket byOwner ann -5 --gte -1.5 --lt 9 --desc --limit 5 --cursor -a --partial --json",
            "granary count ticket byOwner ann --gte -1 --limit 99 --partial --watch --count 1 --json",
            "granary find ticket byTag --prefix a --watch --count 1",
            "granary indexes ticket --wait --json",
            "granary changes ticket --cursor -a --follow",
            "granary sync ticket postgres://h/d --table reports.tickets --once --json",
            "granary ls counter --prefix a --json",
            "granary ls player --where summary/level>2",
            "granary inspect counter/a --json",
            "granary inspect counter/a --state --at 10m",
            "granary call counter/a get --commit 7",
            "granary export counter -o f --prefix a --binary -j 4",
            "granary import counter f --overwrite --partial --dry-run --json",
            "granary history counter/a -n 5 --before 12.0 --no-changes --json",
            "granary fork counter/a b --commit 12.0 --overwrite",
            "granary fork counter/a --to-host http://h:1 --to-token t",
            "granary restore --type counter --at 1h --delete-new --yes --host http://h:1",
            "granary restore --grain counter/a --commit 7 --dry-run --data d --json",
            "granary top counter --by memory -n 5 --json",
            "granary logs counter/a -f --level warn --since 10m --json",
            "granary repair --data d --yes --json",
            "granary restart --binary granary --data d",
            "granary rollout --binary granary --wait 1m",
            "granary rm counter/a",
            "granary token --data d --valid 10m",
            "granary authority rotate --host http://h:1",
            "granary status --json",
            "granary completions zsh",
            "granary completions Zsh",
        ] {
            assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
    }
}
