//! Generates the Debian package's derived files and runs cargo-deb. `tools/granary/Cargo.toml` has the layout.

use std::path::PathBuf;
use std::process::Command;

use super::tree::Tree;
use super::{Platform, Release, SHELLS, VERSION};
use crate::plugin;
use crate::workspace::printed;

const DOCUMENTS: &str = "usr/share/doc/granary";

/// Builds the package. Returns its path and its dependencies.
pub(super) fn make(platform: &Platform<'_>) -> Result<(PathBuf, String), String> {
    let release = platform.release;
    let mut tree = Tree::create(release.folder.clone())?;
    for shell in SHELLS {
        tree.write(&format!("granary.{shell}"), 0o644, release.completions(shell)?)?;
    }
    let changes = format!(
        "granary ({}) stable; urgency=medium\n\n  * See CHANGELOG.md in the sources.\n\n \
         -- Granary maintainers <maintainers@granary.invalid>  {}\n",
        VERSION, release.date
    );
    for (name, text) in [
        ("changelog", &changes),
        ("THIRD-PARTY", &platform.notices),
        ("granary.1", &manual(release)?),
    ] {
        tree.write(name, 0o644, text)?;
        printed("gzip", Command::new("gzip").arg("-9nf").arg(release.folder.join(name)))?;
    }
    let mut deb = plugin::DEB.command(&release.workspace)?;
    deb.args([
        "--package=granary",
        "--no-build",
        "--no-strip",
        "--deb-version",
        VERSION,
        "--target",
        &platform.arch.target(),
        "--output",
    ])
    .arg(&release.out)
    .env("SOURCE_DATE_EPOCH", &release.seconds);
    let package = PathBuf::from(printed("cargo deb", &mut deb)?.trim());
    let depends = printed(
        "dpkg-deb",
        Command::new("dpkg-deb").arg("--field").arg(&package).arg("Depends"),
    )?;
    Ok((package, depends.trim().to_owned()))
}

/// What `man granary` shows: the help texts of the program and of its largest verb.
fn manual(release: &Release) -> Result<String, String> {
    let mut help = String::new();
    for args in [&["--help"][..], &["up", "--help"]] {
        help += &printed("granary --help", Command::new(&release.native).args(args))?;
        help += "\n";
    }
    let help = help.replace('\\', "\\e").replace('-', "\\-").replace("\n.", "\n\\&.");
    Ok(format!(
        ".TH GRANARY 1 \"\" \"granary {}\"\n\
         .SH NAME\ngranary \\- host for stateful WebAssembly functions\n\
         .SH DESCRIPTION\n.nf\n{help}.fi\n\
         .SH SEE ALSO\n`granary help VERB`, and the documents in /{DOCUMENTS}\n",
        VERSION
    ))
}
