//! `granary completions`: the command line for shells.

use clap::{Args, Command, CommandFactory};
use clap_complete::{Shell, generate};

use crate::output::out_part;
use crate::{Cli, Failure};

/// Generate a shell completion script
#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// Target shell
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut script = Vec::new();
        generate(
            self.shell,
            &mut with_all_spellings(Cli::command()),
            "granary",
            &mut script,
        );
        out_part!("{}", String::from_utf8_lossy(&script));
        Ok(())
    }
}

/// clap completes the flags after an alias only if the help shows that alias.
fn with_all_spellings(command: Command) -> Command {
    let aliases = Vec::from_iter(command.get_all_aliases().map(|alias| &*alias.to_owned().leak()));
    let command = command.alias(None).visible_aliases(aliases);
    command.mut_subcommands(with_all_spellings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_knows_the_verbs() {
        for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
            let mut script = Vec::new();
            generate(shell, &mut with_all_spellings(Cli::command()), "granary", &mut script);
            let script = String::from_utf8(script).unwrap();
            assert!(script.contains("deploy"), "{shell}");
            assert!(
                shell != Shell::Bash || script.contains("granary,list)"),
                "a hidden alias"
            );
        }
    }
}
