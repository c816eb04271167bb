//! Files that import each other in a circle can only be read together. No circles are allowed but the ones named here.
//!
//! A file and the files of its own folder are one unit: a struct's parts may be spread over them. Only imports from
//! elsewhere count. Each is followed through re-exports to the file that has the name.

use std::collections::{BTreeMap, BTreeSet};

use super::code::strip;
use super::{Finding, Source};

/// The allowed circles, each with its reason.
const ALLOWED: &[&[&str]] = &[
    // A driver leaves the catalog that has made it.
    &["activation::catalog", "activation::driver"],
];

type Path = Vec<String>;

/// A crate's files by module path, each with what it imports and the names that others find in it.
#[derive(Default)]
struct Modules(BTreeMap<String, BTreeMap<String, Path>>);

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let in_host = sources.iter().filter(|source| source.path.starts_with("host/"));
    let roots: BTreeSet<&str> = in_host
        .filter_map(|source| source.path.split_inclusive("/src/").next())
        .collect();
    roots.iter().flat_map(|root| check_crate(root, sources)).collect()
}

fn check_crate(root: &str, sources: &[Source]) -> Vec<Finding> {
    let mut modules = Modules::default();
    for source in sources {
        let Some(module) = source.path.strip_prefix(root).and_then(|path| path.strip_suffix(".rs")) else {
            continue;
        };
        let module = if module == "lib" { "" } else { module };
        if !module.split('/').any(|part| part.ends_with("tests")) {
            modules.0.insert(module.replace('/', "::"), imports(&source.text));
        }
    }
    let edges = modules.edges();
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for module in edges.keys() {
        let circle: Vec<&str> = reached(&edges, module)
            .into_iter()
            .filter(|other| reached(&edges, other).contains(module.as_str()))
            .collect();
        if !circle.is_empty() && !ALLOWED.contains(&&circle[..]) && seen.insert(circle.clone()) {
            let place = format!("{root}{}.rs", module.replace("::", "/"));
            findings.push(Finding::new(
                place,
                format!("these files import each other: {}", circle.join(", ")),
            ));
        }
    }
    findings
}

/// All that a module leads to, itself included if it's on a circle.
fn reached<'a>(edges: &'a BTreeMap<String, BTreeSet<String>>, from: &str) -> BTreeSet<&'a str> {
    let mut open: Vec<&str> = edges[from].iter().map(String::as_str).collect();
    let mut seen = BTreeSet::new();
    while let Some(next) = open.pop() {
        if seen.insert(next) {
            open.extend(edges[next].iter().map(String::as_str));
        }
    }
    seen
}

impl Modules {
    fn edges(&self) -> BTreeMap<String, BTreeSet<String>> {
        let targets = |module: &str, names: &BTreeMap<String, Path>| {
            let found = names.values().filter_map(|path| self.file_of(module, path, 0));
            found.filter(|target| !are_kin(module, target)).collect()
        };
        let edge = |(module, names): (&String, &BTreeMap<String, Path>)| (module.clone(), targets(module, names));
        self.0.iter().map(edge).collect()
    }

    /// The file that has the item which a path names, as seen from `module`; `None` for other crates.
    fn file_of(&self, module: &str, path: &[String], depth: usize) -> Option<String> {
        let (mut at, mut rest) = match path.first()?.as_str() {
            "crate" => (String::new(), &path[1..]),
            "self" => (module.to_owned(), &path[1..]),
            "super" => (parent(module).to_owned(), &path[1..]),
            first if self.0.contains_key(&child(module, first)) => (module.to_owned(), path),
            _ => return None,
        };
        while let Some((next, after)) = rest.split_first() {
            if next == "super" {
                at = parent(&at).to_owned();
            } else if self.0.contains_key(&child(&at, next)) {
                at = child(&at, next);
            } else {
                let exported = self.0.get(&at)?.get(next).filter(|_| depth < 8);
                let further = exported.map(|path| [path, after].concat());
                return further
                    .and_then(|path| self.file_of(&at, &path, depth + 1))
                    .or(Some(at));
            }
            rest = after;
        }
        Some(at)
    }
}

fn child(module: &str, name: &str) -> String {
    if module.is_empty() {
        name.to_owned()
    } else {
        format!("{module}::{name}")
    }
}

fn parent(module: &str) -> &str {
    module.rsplit_once("::").map_or("", |(parent, _)| parent)
}

/// Whether one module is in the other's folder.
fn are_kin(a: &str, b: &str) -> bool {
    let is_in = |inner: &str, outer: &str| {
        outer.is_empty() || inner == outer || inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with("::"))
    };
    is_in(a, b) || is_in(b, a)
}

/// The paths of a file's `use` items, by the names that they give. Its unit tests don't count.
fn imports(text: &str) -> BTreeMap<String, Path> {
    let stripped = strip(text);
    let code = stripped.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut found = BTreeMap::new();
    for (at, _) in code.match_indices("use ") {
        let before = code[..at].rsplit('\n').next().unwrap_or_default().trim();
        if before.is_empty() || before.starts_with("pub") {
            let item = code[at + 4..].split(';').next().unwrap_or_default();
            collect(&Path::new(), item, &mut found);
        }
    }
    found
}

/// Takes a use tree apart: `a::{b, c::d as e}` gives `b` and `e`.
fn collect(prefix: &[String], tree: &str, found: &mut BTreeMap<String, Path>) {
    let (path, group) = match tree.split_once('{') {
        Some((path, group)) => (path, Some(group.trim_end().trim_end_matches('}'))),
        None => (tree, None),
    };
    let (path, alias) = path.split_once(" as ").unwrap_or((path, ""));
    let parts = path.split("::").map(str::trim).filter(|part| !part.is_empty());
    let path: Path = prefix.iter().cloned().chain(parts.map(str::to_owned)).collect();
    let Some(group) = group else {
        let name = Some(alias.trim()).filter(|alias| !alias.is_empty());
        if let Some(name) = name.or(path.last().map(String::as_str)) {
            found.insert(name.to_owned(), path);
        }
        return;
    };
    let (mut depth, mut from) = (0, 0);
    for (at, c) in group.char_indices().chain([(group.len(), ',')]) {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                collect(&path, &group[from..at], found);
                from = at + 1;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> usize {
        let source = |(path, text): &(&str, &str)| Source {
            path: format!("host/src/{path}"),
            text: (*text).to_owned(),
        };
        check(&files.iter().map(source).collect::<Vec<_>>()).len()
    }

    #[test]
    fn files_that_import_each_other_are_found_through_re_exports() {
        let a = (
            "a.rs",
            "mod b;\nmod c;\npub use self::b::{B, Other as Named};\nuse c::C;",
        );
        let b = ("a/b.rs", "use super::c::{C, D};");
        assert_eq!(found(&[a, b, ("a/c.rs", "use crate::d::E;"), ("d.rs", "")]), 0);
        assert_eq!(found(&[a, b, ("a/c.rs", "use super::B;")]), 1);
        assert_eq!(found(&[a, b, ("a/c.rs", "use crate::a::Named;")]), 1);
        let far = ("d.rs", "use crate::a::{c::X, B};");
        assert_eq!(found(&[a, ("a/b.rs", ""), ("a/c.rs", "use crate::d::E;"), far]), 1);
    }

    #[test]
    fn a_file_and_its_folder_are_one_unit_and_tests_do_not_count() {
        let a = ("a.rs", "mod b;\nuse b::B;\npub struct A;");
        assert_eq!(found(&[a, ("a/b.rs", "use super::A;")]), 0);
        let tested = "// use crate::e::E;\n#[cfg(test)]\nmod tests {\n    use crate::e::E;\n}";
        assert_eq!(found(&[("d.rs", tested), ("e.rs", "use crate::d::D;")]), 0);
    }
}
