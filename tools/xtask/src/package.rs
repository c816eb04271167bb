//! `cargo xtask package`: a Debian package and a tar archive of the `dist` binary.
//!
//! **Not here:** the container image, which `tools/packaging/Containerfile` builds.

mod archive;
mod deb;
mod notices;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::{Workspace, printed};
use crate::{guests, host};

/// The shells that get a file with completions.
const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

/// What all packages are made of.
#[derive(Debug)]
struct Release {
    workspace: Workspace,
    /// Where packages are put together. It also has the stripped binary.
    folder: PathBuf,
    /// The binary's own word for its version.
    version: String,
    /// The time of the last commit: with it, equal sources give equal packages.
    seconds: String,
    /// The same time as mails have it.
    date: String,
    /// Names and licences of what others wrote.
    notices: String,
}

/// Makes the packages, and tries them if asked to.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let (mut out, mut binary, mut is_test) = (None, None, false);
    let mut rest = args;
    loop {
        rest = match rest {
            [] => break,
            ["--out", folder, rest @ ..] => {
                out = Some(PathBuf::from(folder));
                rest
            }
            ["--binary", file, rest @ ..] => {
                binary = Some(PathBuf::from(file));
                rest
            }
            ["--test", rest @ ..] => {
                is_test = true;
                rest
            }
            _ => return Err("`cargo xtask package` takes `--out FOLDER`, `--binary FILE` and `--test`".to_owned()),
        };
    }
    let workspace = Workspace::find()?;
    let out = out.unwrap_or_else(|| workspace.target.join("package"));
    fs::create_dir_all(&out).map_err(|error| format!("{}: {error}", out.display()))?;
    let binary = match binary {
        Some(binary) => binary,
        None => build(&workspace)?,
    };
    let release = Release::prepare(workspace, &binary)?;
    let (deb, libraries) = deb::make(&release, &out)?;
    tell(&release.workspace, &deb, &libraries)?;
    let (archive, needs) = archive::make(&release, &out)?;
    tell(&release.workspace, &archive, &needs)?;
    if is_test {
        test(&release.workspace, &[deb, archive])?;
    }
    fs::remove_dir_all(&release.folder).map_err(|error| format!("{}: {error}", release.folder.display()))
}

impl Release {
    fn prepare(workspace: Workspace, binary: &Path) -> Result<Release, String> {
        // cargo-deb reads assets from this path, which tools/granary/Cargo.toml names.
        let folder = workspace.root.join("target/package-parts");
        // What a run before has left would be packed, too.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let stripped = folder.join("granary");
        printed("strip", Command::new("strip").arg("-o").arg(&stripped).arg(binary))?;
        let version = printed("granary --version", Command::new(&stripped).arg("--version"))?;
        let version = version.trim().trim_start_matches("granary ").to_owned();
        let mut engine = Command::new("node");
        engine.arg(workspace.root.join("guest-sdk/typescript/engine/build.mjs"));
        run_quietly("the JavaScript engine", engine.arg(folder.join("engine")))?;
        let mut git = Command::new("git");
        git.current_dir(&workspace.root).env("TZ", "UTC");
        git.args(["log", "-1", "--format=%ct %cD"]);
        let times = printed("git log", &mut git)?;
        let (seconds, date) = times.trim().split_once(' ').ok_or("git log printed no time")?;
        Ok(Release {
            notices: notices::collect(&workspace)?,
            seconds: seconds.to_owned(),
            date: date.to_owned(),
            workspace,
            folder,
            version,
        })
    }

    /// The stripped binary.
    fn binary(&self) -> PathBuf {
        self.folder.join("granary")
    }

    /// A file that is kept for packages.
    fn packaging(&self, name: &str) -> PathBuf {
        self.workspace.root.join("tools/packaging").join(name)
    }

    /// What a shell reads to complete command lines.
    fn completions(&self, shell: &str) -> Result<String, String> {
        let mut granary = Command::new(self.binary());
        printed("granary completions", granary.args(["completions", shell]))
    }
}

fn build(workspace: &Workspace) -> Result<PathBuf, String> {
    host::build_shipped(workspace)?;
    Ok(workspace.shipped())
}

fn tell(workspace: &Workspace, package: &Path, needs: &str) -> Result<(), String> {
    let size = fs::metadata(package).map_err(|error| format!("{}: {error}", package.display()))?;
    #[expect(clippy::cast_precision_loss, reason = "a size for people")]
    let size = size.len() as f64 / 1e6;
    println!("  ✓ {}  {size:.1} MB, needs {needs}", workspace.shorten(package));
    Ok(())
}

/// Installs the packages, has each serve calls, and removes them again.
fn test(workspace: &Workspace, packages: &[PathBuf]) -> Result<(), String> {
    let counter = workspace.modules().join("counter.wasm");
    // The packages are on trial, not the guest: an older one will do.
    if !counter.exists() {
        guests::build(workspace)?;
    }
    let script = workspace.root.join("tools/packaging/test");
    run_quietly(
        "installed, called, removed",
        Command::new(script).args(packages).arg(counter),
    )
}
