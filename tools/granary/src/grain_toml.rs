//! `grain.toml`: how a guest is built that is no Rust crate.
//!
//! **Not here:** its tables `app` and `needs` (`project`).

use std::io::{ErrorKind, stderr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use granary_host::text_file;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{Failure, script, toml_error};

/// The file's name, in the guest's folder.
pub(crate) const NAME: &str = "grain.toml";

/// What the file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GrainToml {
    /// The shell command that makes the module, and the module. Both are relative to the guest's folder.
    Command {
        build: String,
        module: PathBuf,
    },
    Script(Script),
}

/// The settings of a TypeScript or JavaScript project.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Script {
    /// The file that exports the grain types.
    pub(crate) path: PathBuf,
    pub(crate) locales: Vec<String>,
    /// Part of every secret's placeholder, so that the application's users cannot type one.
    pub(crate) salt: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    build: Option<String>,
    module: Option<PathBuf>,
    script: Option<PathBuf>,
    /// Projects of 0.5.0 have `edition = 3`, which selected the rules that all builds have now.
    edition: Option<u32>,
    locales: Option<Vec<String>>,
    salt: Option<String>,
    app: Option<IgnoredAny>,
    needs: Option<IgnoredAny>,
}

/// The error about a folder's file.
pub(crate) fn invalid(folder: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Usage(format!("{}: {error}", folder.join(NAME).display()))
}

/// Parses the file of a folder; `None` if there is none.
pub(crate) fn parse<T: DeserializeOwned>(folder: &Path) -> Result<Option<T>, Failure> {
    let text = match text_file::read(&folder.join(NAME)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(invalid(folder, &error)),
    };
    toml::from_str(&text)
        .map(Some)
        .map_err(|error| invalid(folder, &toml_error::describe(error, &text)))
}

impl GrainToml {
    /// Reads the file of a folder; `None` if there is none, or if it only declares the application of a Rust crate.
    pub(crate) fn read(folder: &Path) -> Result<Option<GrainToml>, Failure> {
        let wrong = |error: &dyn std::fmt::Display| invalid(folder, error);
        let Some(keys) = parse::<Keys>(folder)? else {
            return Ok(None);
        };
        if let Some(edition) = keys.edition.filter(|&edition| edition != 3) {
            return Err(wrong(&format!(
                "`edition = {edition}` is not supported: port the project as Granary's CHANGELOG.md says under 0.6.0, and remove the key"
            )));
        }
        let is_for_script = keys.locales.is_some() || keys.salt.is_some();
        let is_of_crate = (keys.app.is_some() || keys.needs.is_some()) && folder.join("Cargo.toml").exists();
        match (keys.build, keys.module, keys.script) {
            (None, None, None) if is_of_crate && !is_for_script => Ok(None),
            (Some(_), Some(_), None) if keys.locales.is_some() => Err(wrong(&"`locales` applies only to `script`")),
            (Some(_), Some(_), None) if keys.salt.is_some() => Err(wrong(&"`salt` applies only to `script`")),
            _ if keys.salt.as_deref().is_some_and(|salt| !is_salt(salt)) => Err(wrong(
                &"`salt` must have 16 to 64 ASCII letters and digits, such as the output of `openssl rand -hex 12`",
            )),
            (Some(build), Some(module), None) => Ok(Some(GrainToml::Command { build, module })),
            (None, None, Some(path)) => Ok(Some(GrainToml::Script(Script {
                path,
                locales: keys.locales.unwrap_or_default(),
                salt: keys.salt,
            }))),
            _ => Err(wrong(&"expected either `script`, or both `build` and `module`")),
        }
    }

    /// Builds the modules and returns where they are.
    pub(crate) fn build(&self, folder: &Path) -> Result<Vec<PathBuf>, Failure> {
        match self {
            GrainToml::Command { build, module } => Ok(vec![run(folder, build, module)?]),
            GrainToml::Script(script) => script::build(folder, script),
        }
    }
}

fn is_salt(text: &str) -> bool {
    (16..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// The lines that give a new project its salt.
pub(crate) fn new_salt() -> String {
    let [a, b] = [(); 2].map(|()| getrandom::u64().expect("the operating system has random bytes"));
    format!("# Keeps the application's users from guessing the placeholders of secrets.\nsalt = \"{a:016x}{b:016x}\"\n")
}

/// Runs a project's shell command, and returns whether it has succeeded.
pub(crate) fn shell(folder: &Path, build: &str) -> Result<bool, Failure> {
    let mut shell = Command::new("sh");
    // The only thing that a build says on stdout is the module's path.
    shell
        .args(["-c", build])
        .current_dir(folder)
        .stdout(Stdio::from(stderr()));
    let status = shell.status();
    let status = status.map_err(|error| Failure::Refused(format!("cannot run `sh`: {error}")))?;
    Ok(status.success())
}

fn run(folder: &Path, build: &str, module: &Path) -> Result<PathBuf, Failure> {
    let module = folder.join(module);
    match shell(folder, build)? {
        true if module.is_file() => Ok(module),
        true => Err(Failure::Refused(format!(
            "the build did not produce {}: check `module` in {NAME}",
            module.display()
        ))),
        false => Err(Failure::Refused(format!(
            "the build failed: see the output above and `build` in {NAME}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(text: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(NAME), text).unwrap();
        folder
    }

    #[test]
    fn the_command_makes_the_module() {
        let folder = folder("build = \"echo x > a.wasm\"\nmodule = \"a.wasm\"");
        let settings = GrainToml::read(folder.path()).unwrap().unwrap();
        let module = settings.build(folder.path()).unwrap().remove(0);
        assert_eq!(std::fs::read_to_string(module).unwrap(), "x\n");
    }

    #[test]
    fn a_file_from_windows_gives_the_shell_no_carriage_returns() {
        let folder = folder("");
        let text = "\u{feff}build = \"\"\"\r\necho x > a.wasm\r\n\"\"\"\r\nmodule = 'a.wasm'\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(folder.path().join(NAME), utf16).unwrap();
        let settings = GrainToml::read(folder.path()).unwrap().unwrap();
        assert!(matches!(settings, GrainToml::Command { build, .. } if build == "echo x > a.wasm\n"));
    }

    #[test]
    fn edition_3_changes_nothing_and_other_editions_point_to_the_changelog() {
        let read = |line: &str| GrainToml::read(folder(&format!("script = 'a.ts'\n{line}")).path());
        assert_eq!(read("edition = 3").unwrap(), read("").unwrap());
        for line in ["edition = 1", "edition = 2", "edition = 4"] {
            let failure = read(line).unwrap_err().to_string();
            assert!(failure.contains(line) && failure.contains("CHANGELOG.md"), "{failure}");
        }
    }

    #[test]
    fn only_a_script_may_name_locales() {
        let settings = GrainToml::read(folder("script = 'a.ts'\nlocales = ['de', 'en-GB']").path()).unwrap();
        assert!(matches!(settings, Some(GrainToml::Script(Script { locales, .. })) if locales == ["de", "en-GB"]));
        let failure = GrainToml::read(folder("build = 'make'\nmodule = 'a.wasm'\nlocales = []").path()).unwrap_err();
        assert!(failure.to_string().contains("only to `script`"), "{failure}");
    }

    #[test]
    fn a_salt_is_long_and_plain() {
        let read = |line: &str| GrainToml::read(folder(&format!("script = 'a.ts'\n{line}")).path());
        assert!(matches!(
            read(&new_salt()),
            Ok(Some(GrainToml::Script(Script { salt: Some(_), .. })))
        ));
        for line in ["salt = ''", "salt = 'short'", "salt = '0123456789abcdef.*'"] {
            assert!(read(line).unwrap_err().to_string().contains("16 to 64"), "{line}");
        }
    }

    #[test]
    fn what_goes_wrong_is_told() {
        for (text, says) in [
            ("build = \"true\"\nmodule = \"a.wasm\"", "did not produce"),
            ("build = \"exit 1\"\nmodule = \"a.wasm\"", "failed"),
        ] {
            let folder = folder(text);
            let settings = GrainToml::read(folder.path()).unwrap().unwrap();
            let failure = settings.build(folder.path()).unwrap_err().to_string();
            assert!(failure.contains(says), "{failure}");
        }
        let failure = GrainToml::read(folder("build = 5").path()).unwrap_err().to_string();
        assert!(failure.contains("grain.toml"), "{failure}");
        for text in ["build = 'make'", "script = 'a.ts'\nmodule = 'a.wasm'"] {
            let failure = GrainToml::read(folder(text).path()).unwrap_err().to_string();
            assert!(failure.contains("either `script`"), "{failure}");
        }
        assert_eq!(GrainToml::read(Path::new("/nowhere")).ok(), Some(None));
    }
}
