//! The copies of Granary's packages that `granary new` has put into a project: refuses outdated ones, and replaces them.
//!
//! **Not here:** TypeScript's SDK, which every build writes again (`script`).

use std::path::Path;
use std::{fs, io};

use super::language::Language;
use super::template::File;
use super::vendor::{self, NPM_CLIENT, RUST_CLIENT, RUST_SDK};
use super::write;
use crate::Failure;
use crate::output::note;

/// The oldest release whose copies are accepted. Modules from earlier SDKs may have rules that are no longer documented.
const OLDEST: [u32; 3] = [0, 6, 0];

/// The packages in `vendor/`, each with its manifest and the text before the version in that.
const PACKAGES: [(&str, &str, &str); 3] = [
    (RUST_SDK, "Cargo.toml", "\nversion = \""),
    (RUST_CLIENT, "Cargo.toml", "\nversion = \""),
    (NPM_CLIENT, "package.json", "\"version\": \""),
];
/// The SDKs in `sdk/`, each with the file whose first line names it and its release.
const SOURCES: [(Language, &str); 4] = [
    (Language::C, "sdk/granary.h"),
    (Language::Zig, "sdk/granary.zig"),
    (Language::Go, "sdk/granary.go"),
    (Language::Assemblyscript, "sdk/granary.ts"),
];

/// A copy in a project.
struct Found {
    directory: &'static str,
    /// That of an SDK in `sdk/`.
    language: Option<Language>,
    /// `None` if it names no release, as the SDKs in `sdk/` did before 0.6.0.
    release: Option<[u32; 3]>,
}

/// The project that the Rust SDK in this directory was copied into, unless it is a checkout.
pub(crate) fn project_of(rust_sdk: &Path) -> Option<&Path> {
    rust_sdk.parent()?.parent().filter(|_| rust_sdk.ends_with(RUST_SDK))
}

/// Refuses a project that has an outdated copy.
pub(crate) fn check(project: &Path) -> Result<(), Failure> {
    match find(project).find(|copy| copy.release < Some(OLDEST)) {
        None => Ok(()),
        Some(copy) => Err(Failure::Usage(format!(
            "{} is from a release before 0.6.0: replace it with `granary build --update-sdk`, and read the upgrade steps \
             in Granary's CHANGELOG.md, 0.6.0",
            project.join(copy.directory).display()
        ))),
    }
}

/// Replaces all copies in a project with those of this binary.
pub(crate) fn update(project: &Path) -> Result<(), Failure> {
    for copy in find(project) {
        let replaced = match copy.language {
            // The user may keep other files in `sdk/`.
            Some(language) => write(project, &language.sdk_files()),
            None => replace_package(project, copy.directory),
        };
        let path = project.join(copy.directory);
        replaced.map_err(|error| Failure::Refused(format!("cannot replace {}: {error}", path.display())))?;
        note!("updated {} to {}", path.display(), vendor::VERSION);
        // The compiler cannot point this out, and neither can a deploy.
        if copy.directory == RUST_SDK && copy.release < Some(OLDEST) {
            note!(
                "check your `#[non_atomic]` methods: a message or schedule that returns an error after a failed call is now \
                 undone, even if it has matched on the failure. Return `Ok` to keep its changes"
            );
        }
    }
    Ok(())
}

fn find(project: &Path) -> impl Iterator<Item = Found> {
    let packages = PACKAGES.into_iter().filter_map(|(directory, manifest, before)| {
        let text = fs::read_to_string(project.join(directory).join(manifest)).ok()?;
        // A project's own `vendor/client` is none of ours.
        let is_ours = ["name = \"granary-", "\"name\": \"granary-"]
            .iter()
            .any(|name| text.contains(name));
        is_ours.then(|| Found {
            directory,
            language: None,
            release: release_after(before, &text),
        })
    });
    let sources = SOURCES.into_iter().filter_map(|(language, file)| {
        let text = fs::read_to_string(project.join(file)).ok()?;
        let title = text.lines().next().filter(|line| line.contains("Granary SDK"))?;
        Some(Found {
            directory: "sdk",
            language: Some(language),
            release: release_after(", release ", title),
        })
    });
    packages.chain(sources)
}

fn release_after(before: &str, text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.split_once(before)?.1.split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next()?.parse().ok();
    Some([next()?, next()?, next()?])
}

/// Writes the new files aside first, so that a full disk leaves the old ones.
fn replace_package(project: &Path, directory: &str) -> io::Result<()> {
    let files = vendor::crates().chain(vendor::npm_client());
    let files: Vec<File> = files
        .filter(|file| Path::new(&file.path).starts_with(directory))
        .collect();
    let scratch = tempfile::tempdir_in(project.join("vendor"))?;
    write(scratch.path(), &files)?;
    fs::rename(project.join(directory), scratch.path().join("old"))?;
    fs::rename(scratch.path().join(directory), project.join(directory))?;
    scratch.close()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn project(files: &[(&str, &str)]) -> TempDir {
        let project = TempDir::new().unwrap();
        let files = Vec::from_iter(files.iter().map(|(path, text)| File::new(*path, *text)));
        write(project.path(), &files).unwrap();
        project
    }

    #[test]
    fn an_outdated_copy_is_refused_until_it_is_updated() {
        let manifest = "[package]\nname = \"granary-sdk\"\nversion = \"0.5.0\"\n";
        let of_sources = SOURCES.map(|(_, file)| (file, "// The Granary SDK for a language.\n"));
        let of_packages = [
            ("vendor/guest-sdk/Cargo.toml", manifest),
            ("vendor/client/Cargo.toml", manifest),
            (
                "vendor/granary-client/package.json",
                r#"{ "name": "granary-client", "version": "0.5.0" }"#,
            ),
        ];
        for file in of_packages.into_iter().chain(of_sources) {
            let project = project(&[file]);
            let refusal = check(project.path()).unwrap_err().to_string();
            assert!(
                refusal.contains("--update-sdk") && refusal.contains("CHANGELOG.md, 0.6.0"),
                "{refusal}"
            );
            update(project.path()).unwrap();
            let releases = Vec::from_iter(find(project.path()).map(|copy| copy.release));
            assert_eq!(releases, [release_after("", vendor::VERSION)], "{}", file.0);
            check(project.path()).unwrap();
        }
    }

    #[test]
    fn an_update_removes_a_package_s_old_files_and_keeps_the_user_s() {
        let project = project(&[
            ("vendor/guest-sdk/Cargo.toml", "name = \"granary-sdk\""),
            ("vendor/guest-sdk/src/gone.rs", ""),
            ("vendor/client/Cargo.toml", "name = \"own\"\nversion = \"0.1.0\""),
            ("sdk/granary.h", "// Bindings that are written by hand."),
        ]);
        update(project.path()).unwrap();
        check(project.path()).unwrap();
        let read = |path| fs::read_to_string(project.path().join(path)).ok();
        assert!(read("vendor/guest-sdk/engine/core/Cargo.toml").is_some());
        assert_eq!(read("vendor/guest-sdk/src/gone.rs"), None);
        assert!(read("vendor/client/Cargo.toml").unwrap().contains("own"));
        assert!(read("sdk/granary.h").unwrap().contains("by hand"));
        assert_eq!(fs::read_dir(project.path().join("vendor")).unwrap().count(), 2);
    }

    #[test]
    fn a_checkout_belongs_to_no_project() {
        assert_eq!(
            project_of(Path::new("/shop/vendor/guest-sdk")),
            Some(Path::new("/shop"))
        );
        assert_eq!(project_of(Path::new("/src/granary/guest-sdk")), None);
    }
}
