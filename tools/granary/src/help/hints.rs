//! Hints for a command that does not exist, or is easily taken for another. A hint never changes what a command does.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error};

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
const FOREIGN: [(&[&str], &str); 9] = [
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
    (&["test"], "Run a project's tests with `cargo test` or `npm test`."),
    (
        &["login", "auth"],
        "Give a host's access token with --token or GRANARY_TOKEN.",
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

/// Adds a hint to the usage error of a command line whose first word is `command`.
pub(crate) fn add_to(error: &mut Error, command: &str) {
    let Some(hint) = confused_with(command).or(look_up(&FOREIGN, command)) else {
        return;
    };
    // clap goes by spelling, and would suggest `status` for `start`.
    error.remove(ContextKind::SuggestedSubcommand);
    let mut tips = match error.remove(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips,
        _ => Vec::new(),
    };
    tips.push(StyledStr::from(hint));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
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
            ("granary delpoy", "'deploy'"),
            ("granary tasks cancle", "'cancel'"),
        ] {
            assert!(error(line).contains(hint), "{line}: {}", error(line));
        }
        assert!(!error("granary start").contains("similar"));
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
