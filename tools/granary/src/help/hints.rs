//! Hints for a command that does not exist, or is easily taken for another. A hint never changes what a command does.

use std::ffi::OsStr;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error};
use clap::{ArgMatches, Command};

const DELETING: &str = "`granary rm` deletes a grain or a type, and `granary remove` takes a host out of its cluster.";
const REPAIRING: &str = "`granary restore` brings back data from a backup, `granary repair` fixes a stopped host's data \
    directory, and `granary recover` gives up hosts whose disks are lost.";
const RESTARTING: &str = "`granary restart` restarts one host, and `granary rollout` each host of a cluster. `granary \
    rollback` undoes a deploy.";
const RESUMING: &str = "`granary resume` is for a restored cluster. `granary deliveries resume` continues a paused grain, \
    and `granary tasks retry` a paused task.";
const TOKENS: &str = "`granary token` lets a host join a cluster, and `granary user-token` signs in an end user during \
    development. Access tokens come from a host's --token-file.";
const MOVING: &str = "`granary migrate` moves a grain between hosts. A deploy migrates grains' state by itself.";

/// Commands, and the text that tells them from similar ones.
const CONFUSED: [(&[&str], &str); 6] = [
    (&["rm", "remove"], DELETING),
    (&["restore", "repair", "recover"], REPAIRING),
    (&["restart", "rollout", "rollback"], RESTARTING),
    (&["resume"], RESUMING),
    (&["token", "user-token"], TOKENS),
    (&["migrate"], MOVING),
];

/// Commands of other tools, and what does their job here.
const FOREIGN: [(&[&str], &str); 13] = [
    (&["delete", "del", "destroy", "drop"], DELETING),
    (&["init", "create"], "`granary new NAME` creates a project."),
    (
        &["start", "serve", "run"],
        "`granary dev` serves this project while you edit it, `granary up` starts a host, and `granary call` runs a method.",
    ),
    (
        &["stop", "down"],
        "Stop a host with Ctrl-C or SIGTERM. If it leaves its cluster for good, run `granary drain` first.",
    ),
    (
        &["show", "get", "info"],
        "`granary inspect` shows a grain, `granary describe` a type, and `granary status` a host.",
    ),
    (&["hosts", "nodes", "cluster"], "`granary status` lists the hosts."),
    (
        &["undo", "revert"],
        "`granary rollback` undoes a deploy, and `granary restore` changes of data.",
    ),
    (
        &["undeploy"],
        "`granary rollback` undoes a deploy, and `granary rm --type` deletes a type with its grains.",
    ),
    (
        &["rename", "copy", "cp"],
        "`granary fork` copies a grain to another key.",
    ),
    (
        &["upgrade", "update"],
        "`granary deploy` gives grains new code, and `granary rollout` gives hosts a new binary.",
    ),
    (
        &["secret get", "secret show"],
        "A secret cannot be read back. `granary secret ls` lists the names.",
    ),
    (&["test"], "Run a project's tests with `cargo test` or `npm test`."),
    (
        &["login", "auth"],
        "Give a host's access token with --token or GRANARY_TOKEN.",
    ),
];

/// Flags of other tools.
const FOREIGN_FLAGS: [(&[&str], &str); 2] = [
    (
        &["--port", "--bind"],
        "A host takes its address as in --listen 127.0.0.1:7777, and other commands as in --host http://127.0.0.1:7777.",
    ),
    (
        &["--url", "--server"],
        "Name the host as in --host http://127.0.0.1:7777, or with GRANARY_HOST.",
    ),
];

fn look_up(table: &[(&[&str], &'static str)], command: &str) -> Option<&'static str> {
    let found = table.iter().find(|(commands, _)| commands.contains(&command));
    found.map(|(_, hint)| *hint)
}

/// How a command differs from those that it is taken for.
pub(crate) fn confused_with(command: &str) -> Option<&'static str> {
    look_up(&CONFUSED, command)
}

/// Adds a hint to the usage error of a command line that begins with `command` and `next`.
pub(crate) fn add_to(error: &mut Error, [command, next]: &[String; 2]) {
    let foreign = look_up(&FOREIGN, &format!("{command} {next}")).or(look_up(&FOREIGN, command));
    let flag = error
        .get(ContextKind::InvalidArg)
        .and_then(|flag| look_up(&FOREIGN_FLAGS, &flag.to_string()));
    let Some(hint) = flag.or(confused_with(command)).or(foreign) else {
        return;
    };
    // clap goes by spelling, and would suggest `status` for `start`.
    error.remove(ContextKind::SuggestedSubcommand);
    if flag.is_some() {
        error.remove(ContextKind::SuggestedArg);
    }
    let mut tips = match error.remove(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips,
        _ => Vec::new(),
    };
    tips.push(StyledStr::from(hint));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
}

/// For a command that has failed: says so if it has taken a usual subcommand, as in `granary indexes ls`, for a name.
pub(crate) fn taken_as_name(root: &Command, matches: &ArgMatches) -> Option<String> {
    let (command, arguments) = matches.subcommand().filter(|(_, it)| it.subcommand().is_none())?;
    // Only the first positional argument: a later one may well be a method named `list`.
    let first = root.find_subcommand(command)?.get_positionals().next()?.get_id();
    let is_subcommand = |word: &&OsStr| ["ls", "list", "show", "rm"].iter().any(|it| word == it);
    let word = arguments.get_raw(first.as_str())?.find(is_subcommand)?.display();
    Some(format!(
        "`{word}` was taken as a name, not as a subcommand; see `granary {command} -h`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{definition, parse};

    fn error(line: &str) -> String {
        parse(line.split(' ').map(Into::into).collect())
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn a_wrong_command_line_says_what_may_be_meant() {
        for (line, hint) in [
            ("granary start", "`granary up` starts a host"),
            ("granary delete counter/a", DELETING),
            ("granary rm 0123456789abcdef0123456789abcdef", DELETING),
            ("granary remove --type counter", DELETING),
            ("granary recover /mnt/backup", REPAIRING),
            ("granary resume order/17", RESUMING),
            ("granary token ann", TOKENS),
            ("granary migrate counter", MOVING),
            ("granary secret get shop key", "cannot be read back"),
            ("granary up --port 80", "--listen 127"),
            ("granary status --url http://a", "--host http"),
            ("granary delpoy", "'deploy'"),
            ("granary tasks cancle", "'cancel'"),
        ] {
            assert!(error(line).contains(hint), "{line}: {}", error(line));
        }
        assert!(!error("granary start").contains("similar"));
    }

    #[test]
    fn a_subcommand_that_was_taken_as_a_name_is_pointed_out() {
        let hint = |line: &str| taken_as_name(&definition(), &definition().get_matches_from(line.split(' ')));
        for line in [
            "granary indexes ls",
            "granary dead-letters --json ls",
            "granary mount --json rm /p",
        ] {
            assert!(hint(line).unwrap().contains("was taken as a name"), "{line}");
        }
        for line in [
            "granary indexes order",
            "granary dead-letters ls",
            "granary call a/b list",
        ] {
            assert_eq!(hint(line), None, "{line}");
        }
    }

    #[test]
    fn hints_name_only_commands_that_exist() {
        let root = definition();
        for (words, hint) in CONFUSED.iter().chain(&FOREIGN) {
            let exists = |word: &&str| root.find_subcommand(word).is_some();
            let is_ours = confused_with(words[0]).is_some();
            assert!(words.iter().all(|word| exists(word) == is_ours), "{words:?}");
            let mut named = hint
                .split("`granary ")
                .skip(1)
                .flat_map(|rest| rest.split(['`', ' ']).next());
            assert!(named.all(|word| exists(&word)), "{hint}");
        }
    }
}
