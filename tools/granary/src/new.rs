//! `granary new`: a guest that builds and deploys as it is.

mod language;
mod template;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use clap::Args;
use granary_core::id::GrainType;

use self::language::Language;
use self::template::{File, Template};
use crate::Failure;
use crate::output::out;

/// Create a guest project in Rust or another language
#[derive(Args, Debug)]
pub(crate) struct New {
    /// Directory to create; also the name of the guest and its grain type
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Guest language
    #[arg(long, value_enum, default_value_t)]
    lang: Language,
    /// Project template
    #[arg(long, value_enum, default_value_t)]
    template: Template,
    /// Depend on this `guest-sdk` directory of a Granary checkout instead of vendoring the SDK
    #[arg(long, value_name = "PATH")]
    sdk: Option<PathBuf>,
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
        let next = match self.lang {
            Language::Rust => "cargo test     # run the tests; no host needed",
            Language::Typescript => "npm install\n  npm test       # run the tests; no host needed",
            _ => "cat sdk/README.md    # build requirements",
        };
        out!("created {folder}\n\n  cd {folder}\n  {next}\n  granary dev    # serve it and redeploy on every change");
        Ok(())
    }

    fn files(&self, name: &str) -> Result<Vec<File>, Failure> {
        let unavailable = || {
            Failure::Usage(match self.template {
                Template::Chat | Template::Agent => {
                    "this --template is available in TypeScript only: add --lang typescript".to_owned()
                }
                _ => "this --template is available in Rust only: use counter or bank".to_owned(),
            })
        };
        if self.lang == Language::Rust {
            let sdk = self.sdk.as_deref().map(sdk_in).transpose()?;
            return self.template.files(name, sdk.as_deref()).ok_or_else(unavailable);
        }
        if self.sdk.is_some() {
            let what = "`--sdk` applies only to Rust: omit it, and the SDK is copied into the project";
            return Err(Failure::Usage(what.to_owned()));
        }
        self.lang.files(self.template, name).ok_or_else(unavailable)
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
