//! `granary new`: a guest that builds and deploys as it is.

mod language;
pub(crate) mod sdk_copy;
mod template;
mod vendor;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use clap::Args;
use granary_core::id::GrainType;

use self::language::Language;
use self::template::{File, Template};
use self::vendor::Source;
use crate::Failure;
use crate::output::out;

/// Create a guest project in Rust or another language
#[derive(Args, Debug)]
pub(crate) struct New {
    /// Directory to create; also the name of the guest and its grain type
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Guest language [default: rust, or typescript for a template that only it has]
    #[arg(long, value_enum)]
    lang: Option<Language>,
    /// Project template
    #[arg(long, value_enum, default_value_t)]
    template: Template,
    /// Depend on this `guest-sdk` directory of a Granary checkout instead of vendoring the SDK
    #[arg(long, value_name = "PATH")]
    sdk: Option<PathBuf>,
    /// Depend on this release's packages in your crate or npm registry instead of vendoring them
    #[arg(long, conflicts_with = "sdk")]
    no_vendor: bool,
}

impl New {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let name = self
            .folder
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        for kind in self.template.types(name) {
            let wrong = |error| Failure::Usage(format!("invalid grain type name `{kind}`: {error}"));
            GrainType::new(&kind).map_err(wrong)?;
        }
        let files = self.files(name)?;
        create(&self.folder, &files).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty | ErrorKind::NotADirectory => {
                Failure::Usage(format!("{} already exists: choose another name", self.folder.display()))
            }
            _ => Failure::Refused(format!("cannot create {}: {error}", self.folder.display())),
        })?;
        let folder = self.folder.display();
        let next = match self.language() {
            Language::Rust => "cargo test     # run the tests; no host needed",
            Language::Typescript => "npm install\n  npm test       # run the tests; no host needed",
            _ => "cat sdk/README.md    # build requirements",
        };
        let serve = match self.template {
            Template::React => "npm run dev    # serve the page and its grains, and reload both on every change",
            _ => "granary dev    # serve it and redeploy on every change",
        };
        out!("created {folder}\n\n  cd {folder}\n  {next}\n  {serve}");
        Ok(())
    }

    fn language(&self) -> Language {
        self.lang.unwrap_or(match self.template.is_typescript_only() {
            true => Language::Typescript,
            false => Language::Rust,
        })
    }

    fn files(&self, name: &str) -> Result<Vec<File>, Failure> {
        let usage = |what: &str| Failure::Usage(what.to_owned());
        let source = match (&self.sdk, self.language()) {
            (Some(sdk), Language::Rust) => Source::Checkout(sdk_in(sdk)?),
            (Some(_), _) => {
                return Err(usage(
                    "`--sdk` applies only to Rust: omit it, and the SDK is copied into the project",
                ));
            }
            (None, _) if !self.no_vendor => Source::Vendor,
            (None, Language::Rust | Language::Typescript) => Source::Registry,
            (None, _) => {
                return Err(usage(
                    "`--no-vendor` applies only to Rust and TypeScript, which have packages",
                ));
            }
        };
        let files = match self.language() {
            Language::Rust => self.template.files(name, &source),
            other => other.files(self.template, name, &source),
        };
        files.ok_or_else(|| match self.template.is_typescript_only() {
            true => usage("this --template is available in TypeScript only: omit --lang"),
            false => usage("this --template is available in Rust only: use counter or bank"),
        })
    }
}

/// The SDK's folder as a manifest names it.
fn sdk_in(folder: &Path) -> Result<String, Failure> {
    let is_sdk =
        fs::read_to_string(folder.join("Cargo.toml")).is_ok_and(|text| text.contains("name = \"granary-sdk\""));
    let path = folder.canonicalize().ok().filter(|_| is_sdk);
    let path = path.as_deref().and_then(Path::to_str).map(str::to_owned);
    path.ok_or_else(|| {
        let folder = folder.display();
        Failure::Usage(format!(
            "invalid --sdk `{folder}`: expected the `guest-sdk` directory of a Granary checkout"
        ))
    })
}

/// Writes all files into the new folder, or none: they are written beside it first.
fn create(folder: &Path, files: &[File]) -> io::Result<()> {
    if folder.symlink_metadata().is_ok() {
        return Err(ErrorKind::AlreadyExists.into());
    }
    let mut name = folder.as_os_str().to_owned();
    name.push(format!(".{}", std::process::id()));
    let beside = PathBuf::from(name);
    let written = write(&beside, files).and_then(|()| fs::rename(&beside, folder));
    if written.is_err() {
        let _ = fs::remove_dir_all(&beside);
    }
    written
}

fn write(folder: &Path, files: &[File]) -> io::Result<()> {
    for file in files {
        let path = folder.join(&file.path);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(path, &file.text)?;
    }
    Ok(())
}
