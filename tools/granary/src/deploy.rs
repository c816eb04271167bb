//! `granary deploy`: a module becomes a type's current revision.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use granary_api::modules::{Footprint, Module};
use granary_host::wasm::debug_remedy;
use ureq::http::Method;

use crate::address::segment;
use crate::client::{Answer, COMPILE_TIME_LIMIT, Client};
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::progress::Progress;
use crate::{Failure, Target, build, bulk_upgrade, dry_run, footprint, init_hook, type_name, units, workspace};

/// Deploy a module file, or build and deploy the guests in this directory
#[derive(Args, Clone, Debug)]
pub(crate) struct Deploy {
    /// Module file [default: build the guests in this directory]
    file: Option<PathBuf>,
    #[command(flatten)]
    choice: build::Choice,
    /// Grain type [default: the name that the module declares, or the file name if only that type exists]. If the
    /// directory has several types, deploy only this one
    #[arg(long = "type", value_name = "NAME")]
    kind: Option<String>,
    /// How long to wait for the host to become ready
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    wait: Option<Duration>,
    /// Upgrade every grain now instead of on its next call, and show progress
    #[arg(long)]
    now: bool,
    /// Deploy even if the module has breaking API changes
    #[arg(long)]
    allow_breaking: bool,
    #[command(flatten)]
    dry_run: dry_run::DryRun,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// Set by `granary dev`, where renaming a type in the source must take effect.
    #[arg(skip)]
    is_development: bool,
}

impl Deploy {
    /// The deploy of a module while its author works on it: callers have to follow. Grains are upgraded at their next
    /// call.
    pub(crate) fn in_development(module: PathBuf, target: Target) -> Deploy {
        Deploy {
            file: Some(module),
            choice: build::Choice::default(),
            kind: None,
            wait: None,
            now: false,
            allow_breaking: true,
            dry_run: dry_run::DryRun::default(),
            format: Format::default(),
            target,
            is_development: true,
        }
    }

    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.file.clone() {
            Some(_) if self.choice.name().is_some() => {
                let what = "pass a module file or --package, not both";
                Err(Failure::Usage(what.to_owned()))
            }
            Some(file) => self.deploy_file(file),
            None => self.deploy_directory(),
        }
    }

    /// Builds every type before it deploys any, so that a compile error changes nothing.
    fn deploy_directory(self) -> Result<(), Failure> {
        let guests = workspace::guests(Path::new("."), self.choice.name())?;
        let mut modules = build::modules(&guests, build::Aim::SmallGrains)?;
        if let Some(kind) = self.kind.as_ref().filter(|_| modules.len() > 1) {
            let kinds: Vec<String> = modules.iter().map(|module| declared_type(module)).collect();
            let at = kinds.iter().position(|declared| declared == kind).ok_or_else(|| {
                Failure::Usage(format!(
                    "--type `{kind}` is not one of this directory's types: {}",
                    kinds.join(", ")
                ))
            })?;
            modules = vec![modules.swap_remove(at)];
        }
        if self.dry_run.is_requested {
            // A dry run changes nothing, so it reports on every type before it fails.
            let results: Vec<_> = modules
                .into_iter()
                .map(|module| self.clone().deploy_file(module))
                .collect();
            return results.into_iter().collect();
        }
        for (at, module) in modules.iter().enumerate() {
            self.clone().deploy_file(module.clone()).inspect_err(|_| {
                let skipped: Vec<String> = modules[at + 1..].iter().map(|module| declared_type(module)).collect();
                if !skipped.is_empty() {
                    note!(
                        "granary: stopped at {}; not deployed: {}",
                        declared_type(module),
                        skipped.join(", ")
                    );
                }
            })?;
        }
        Ok(())
    }

    /// The client for requests that compile the module. Only the host knows whether a compilation takes too long,
    /// because its limit is on CPU time.
    fn uploader(&self) -> Client {
        let mut client = Client::new(&self.target).waiting_longer(COMPILE_TIME_LIMIT);
        // That host is in this process, so it cannot become unreachable.
        client.time_limit.take_if(|_| self.is_development);
        client
    }

    fn deploy_file(self, file: PathBuf) -> Result<(), Failure> {
        if file.is_dir() {
            let folder = file.display();
            let what = format!(
                "{folder} is a directory: pass a module file, or run `cd {folder} && granary deploy` to build and deploy it"
            );
            return Err(Failure::Usage(what));
        }
        let bytes = std::fs::read(&file).map_err(|error| {
            Failure::Usage(format!(
                "cannot read {}: {error}. Omit the file to build and deploy the guest in this directory",
                file.display()
            ))
        })?;
        let bytes = init_hook::run(&file.display(), &bytes)?.unwrap_or(bytes);
        let (client, uploader) = (Client::new(&self.target), self.uploader());
        if let Some(limit) = self.wait {
            client.wait(limit)?;
        }
        let exists = |kind: &str| {
            if self.is_development {
                Ok(None)
            } else {
                type_exists(&client, kind)
            }
        };
        let (kind, remark) = name(&file, &bytes, self.kind, exists)?;
        if let Some(remark) = remark {
            note!("granary: {remark}");
        }
        if self.dry_run.is_requested {
            return self
                .dry_run
                .run(&self.target, (&kind, bytes), self.allow_breaking, self.format);
        }
        dry_run::warn(&uploader, &kind, &bytes, self.allow_breaking)?;
        let query = if self.allow_breaking {
            "?allow_breaking=true"
        } else {
            ""
        };
        // Taken before the bytes are gone: a host that refuses them for their number can't count the debug information.
        let debug = debug_remedy(&bytes);
        let size = units::size(bytes.len() as u64);
        let progress = Progress::new(format!("uploading and compiling {kind}, {size}"));
        let answer = uploader.answer(Method::PUT, &format!("/v1/modules/{}{query}", segment(&kind)), bytes)?;
        drop(progress);
        if !answer.status.is_success() {
            return Err(refusal(&answer, debug));
        }
        let mut deployed: Document<Module> = answer.read()?;
        let footprint = footprint::measure(&client, &kind);
        deployed.json["footprint"] = footprint.as_ref().map(|it| it.json.clone()).into();
        let was = if answer.status == 201 {
            "deployed"
        } else {
            "is already current"
        };
        finish(
            &client,
            &kind,
            deployed,
            footprint.as_deref(),
            was,
            self.now,
            self.format,
        )
    }
}

/// The failure to report for a module that the host refused.
fn refusal(answer: &Answer, debug: Option<String>) -> Failure {
    match (answer.refusal(), debug) {
        // The host speaks of debug information and couldn't count it.
        (Failure::Refused(said), Some(debug)) if said.contains("debug information") && !said.contains(&debug) => {
            Failure::Refused(format!("{said}\n  {debug}"))
        }
        (failure, _) => failure,
    }
}

/// Tells which revision is current now, and upgrades the grains if `now` is set.
pub(crate) fn finish(
    client: &Client,
    kind: &str,
    mut current: Document<Module>,
    footprint: Option<&Footprint>,
    was: &str,
    now: bool,
    format: Format,
) -> Result<(), Failure> {
    let hash = &current.blake3;
    let line = format!(
        "{kind} revision {} {was} ({})",
        current.revision,
        hash.get(..12).unwrap_or(hash)
    );
    if !format.is_json() {
        out!("{line}");
        if let Some(footprint) = footprint {
            out!("{}", footprint::line(footprint));
        }
        if let Some(note) = footprint.and_then(footprint::garbage_note) {
            out!("{note}");
        }
    }
    let upgrade = now.then(|| bulk_upgrade::run(client, kind, format)).transpose()?;
    let verdict = upgrade.as_deref().map_or(Ok(()), bulk_upgrade::verdict);
    if format.is_json() {
        current.json["upgrade"] = upgrade.map(|upgrade| upgrade.json).into();
        out!("{current}");
    }
    verdict
}

/// Whether a type is deployed. `None` if the host rejects the name or the token.
fn type_exists(client: &Client, kind: &str) -> Result<Option<bool>, Failure> {
    let answer = client.answer(Method::GET, &format!("/v1/modules/{}", segment(kind)), Vec::new())?;
    match answer.status.as_u16() {
        200 => Ok(Some(true)),
        404 => Ok(Some(false)),
        // A guess could deploy to the wrong type.
        429 | 500.. => Err(answer.refusal()),
        _ => Ok(None),
    }
}

/// The type name to deploy a module under, and a remark on the choice. A chosen name comes first, then the module's
/// own, then the file's.
///
/// The first release named types after the file, including one built from a crate. Such a type keeps receiving the
/// module unless a type with the module's own name exists.
fn name(
    file: &Path,
    module: &[u8],
    chosen: Option<String>,
    exists: impl Fn(&str) -> Result<Option<bool>, Failure>,
) -> Result<(String, Option<String>), Failure> {
    let written = type_name::written(module);
    if let Some(chosen) = chosen {
        let other = written.filter(|own| *own != chosen);
        let remark =
            other.map(|own| format!("the module declares the type `{own}`; its generated clients call that name"));
        return Ok((chosen, remark));
    }
    let of_file = type_of(file);
    match written.or_else(|| type_name::described(module)) {
        Some(own) => {
            let Some(of_file) = of_file.filter(|of_file| *of_file != own) else {
                return Ok((own, None));
            };
            if exists(&of_file)? == Some(true) && exists(&own)? == Some(false) {
                let remark = format!(
                    "using the existing type `{of_file}`, named after the file; pass --type {own} to use the module's name"
                );
                return Ok((of_file, Some(remark)));
            }
            let remark =
                format!("using the module's name `{own}`, not the file name `{of_file}`; override with --type");
            Ok((own, Some(remark)))
        }
        None => {
            let kind = of_file;
            let kind = kind.ok_or_else(|| {
                Failure::Usage(format!("cannot derive a type name from {}: use --type", file.display()))
            })?;
            Ok((kind, None))
        }
    }
}

/// The type that a built module declares, or else the one that its file is named for.
fn declared_type(file: &Path) -> String {
    let written = std::fs::read(file).ok().and_then(|module| type_name::written(&module));
    written.or_else(|| type_of(file)).unwrap_or_default()
}

/// The type that a module's file is named for.
fn type_of(file: &Path) -> Option<String> {
    Some(file.file_stem()?.to_str()?.replace('_', "-"))
}

#[cfg(test)]
mod tests {
    use ureq::http::StatusCode;

    use super::*;

    /// A module that has nothing but a name.
    fn module(name: &str) -> Vec<u8> {
        let mut module = b"\0asm\x01\0\0\0\0".to_vec();
        module.extend([19 + name.len() as u8, 18]);
        module.extend(b"granary:grain/type");
        module.extend(name.as_bytes());
        module
    }

    #[test]
    fn a_module_that_is_too_large_for_its_debug_information_is_told_so() {
        let told = |detail: &str, debug: Option<&str>| {
            let answer = Answer {
                status: StatusCode::PAYLOAD_TOO_LARGE,
                text: serde_json::json!({ "code": "too_large", "detail": detail }).to_string(),
            };
            match refusal(&answer, debug.map(str::to_owned)) {
                Failure::Refused(said) => said,
                failure => panic!("{failure:?}"),
            }
        };
        let counted = "9 of the 10 bytes are debug information";
        assert!(
            told("too large: debug information can be stripped", Some(counted)).ends_with(&format!("\n  {counted}"))
        );
        assert!(!told("too large: debug information can be stripped", None).contains("of the 10"));
        assert!(!told("a function is too long", Some(counted)).contains(counted));
        assert_eq!(told(counted, Some(counted)).matches(counted).count(), 1);
    }

    #[test]
    fn an_upload_outwaits_the_hosts_own_limit_on_compiling() {
        let mut deploy = Deploy::in_development(PathBuf::new(), Target::of_folder(Path::new("data")));
        assert_eq!(deploy.uploader().time_limit, None);
        deploy.is_development = false;
        let hosts_limit = granary_host::wasm::CompilerConfig::default().deadline * 10;
        assert!(deploy.uploader().time_limit > Some(hosts_limit));
    }

    #[test]
    fn a_file_names_its_type() {
        assert_eq!(
            type_of(Path::new("target/chat_room.wasm")).as_deref(),
            Some("chat-room")
        );
        assert_eq!(type_of(Path::new("/")), None);
    }

    #[test]
    fn a_module_s_own_name_wins_over_its_file_s_and_another_name_is_said() {
        let named = |module: &[u8], chosen: Option<&str>| {
            let file = Path::new("target/chat_server.wasm");
            name(file, module, chosen.map(str::to_owned), |_| Ok(Some(false))).unwrap()
        };
        let (kind, remark) = named(&module("room"), None);
        assert_eq!(kind, "room");
        assert!(remark.unwrap().contains("`chat-server`"));
        assert_eq!(named(&module("chat-server"), None), ("chat-server".to_owned(), None));
        assert_eq!(named(&module("room"), Some("room")), ("room".to_owned(), None));
        let (kind, remark) = named(&module("room"), Some("lobby"));
        assert_eq!(kind, "lobby");
        assert!(remark.unwrap().contains("declares the type `room`"));
        assert_eq!(named(b"no module", None).0, "chat-server");
    }
}
