//! The host's Rust: records and traits for `granary_core`, and their layouts for `granary_wasm`.
//!
//! The records have the names that wit-bindgen gives those of a guest, so the SDK's code compiles against either.

use crate::model::{Function, Interface, Kind, Member, NOTICE, Type, World, listed, snake, upper_camel};

pub(crate) fn records(world: &World) -> String {
    let mut out = format!("//! {NOTICE}\n");
    for interface in &world.interfaces {
        let mut body = String::from_iter(interface.types.iter().map(|ty| declaration(interface, ty)));
        if interface.is_of_turns {
            body += &functions(interface);
        }
        let (docs, body) = (comment(&interface.docs), indented(body.trim_start()));
        out += &format!("\n{docs}pub mod {} {{\n{body}}}\n", interface.name);
    }
    let of_turns = world.interfaces.iter().filter(|it| it.is_of_turns);
    let traits = Vec::from_iter(of_turns.map(|it| format!("{}::Host", it.name))).join(" + ");
    out += &format!("\n/// All functions that a turn answers.\npub trait Functions: {traits} + Sync {{}}\n");
    out += &format!("\nimpl<T: {traits} + Sync> Functions for T {{}}\n");
    out += "\n/// Evaluates an expression for each [`Function`](crate::guest::Function) that a turn answers.\n";
    out += "#[macro_export]\nmacro_rules! for_each_function {\n    (|$function:ident| $body:expr) => {\n";
    for (interface, function) in world.functions().filter(|(interface, _)| interface.is_of_turns) {
        let path = format!("$crate::guest::wit::{}::{}", interface.name, constant(function));
        out += &format!("        {{ let $function = {path}; $body; }}\n");
    }
    out + "    };\n}\n"
}

fn declaration(interface: &Interface, ty: &Type) -> String {
    // The TypeScript test host gets these as JSON, but does its cryptography itself.
    let has_serde = interface.name != "crypto";
    let (keyword, copy, serde) = match ty.kind {
        Kind::Record => ("struct", "", r#"rename_all = "camelCase""#),
        Kind::Enum => ("enum", " Copy,", r#"rename_all = "kebab-case""#),
        _ => (
            "enum",
            "",
            r#"rename_all = "kebab-case", tag = "kind", content = "value""#,
        ),
    };
    let member = |member: &Member| {
        let is_binary = has_serde && member.ty.as_ref().is_some_and(|ty| ty.kind == Kind::Bytes);
        let binary = if is_binary {
            "#[serde(with = \"crate::guest::binary\")]\n"
        } else {
            ""
        };
        let declared = match (ty.kind, member.ty.as_ref().map(|ty| name(ty, false))) {
            (Kind::Record, Some(ty)) => format!("pub {}: {ty}", snake(&member.name)),
            (_, Some(ty)) => format!("{}({ty})", upper_camel(&member.name)),
            (_, None) => upper_camel(&member.name),
        };
        format!("{}{binary}{declared},\n", comment(&member.docs))
    };
    let mut out = format!("\n{}#[derive(Clone,{copy} Debug, PartialEq, Eq)]\n", comment(&ty.docs));
    if has_serde {
        out += &format!("#[derive(serde::Serialize, serde::Deserialize)]\n#[serde({serde})]\n");
    }
    let members = indented(&String::from_iter(ty.members.iter().map(member)));
    out + &format!("pub {keyword} {} {{\n{members}}}\n", name(ty, false))
}

fn functions(interface: &Interface) -> String {
    let (mut methods, mut constants) = (String::new(), String::new());
    for function in &interface.functions {
        let (method, params) = (snake(&function.name), &function.params);
        let result = function.result.as_ref().filter(|result| result.kind == Kind::Result);
        let ok = &result.expect("a turn's function can fail").members[0].ty;
        let ok = ok.as_ref().map_or("()".to_owned(), |ty| name(ty, false));
        let names = String::from_iter(params.members.iter().map(|it| format!(", {}", snake(&it.name))));
        let typed = params
            .members
            .iter()
            .flat_map(|it| Some((snake(&it.name), name(it.ty.as_ref()?, false))));
        let typed = String::from_iter(typed.map(|(name, ty)| format!(", {name}: {ty}")));
        let call = format!("Host::{method}(host{names})");
        let (returned, call) = match function.waits {
            true => (format!("crate::guest::Answering<'_, {ok}>"), call),
            false => (
                format!("Result<{ok}, crate::guest::GuestCallError>"),
                format!("Box::pin(std::future::ready({call}))"),
            ),
        };
        methods += &format!(
            "\n{}fn {method}(&self{typed}) -> {returned};\n",
            comment(&function.docs)
        );
        let fields = format!(
            "name: crate::guest::FunctionName {{ interface: {:?}, function: {:?}, waits: {} }},\nrun: |host, {}| {call},\n",
            interface.name,
            function.name,
            function.waits,
            tuple(params.members.iter().map(|it| snake(&it.name))),
        );
        constants += &format!(
            "\n/// [`Host::{method}`].\npub const {}: crate::guest::Function<dyn super::Functions, {}, {ok}> = \
             crate::guest::Function {{\n{}}};\n",
            constant(function),
            name(params, false),
            indented(&fields),
        );
    }
    let methods = indented(methods.trim_start());
    format!("\n/// The host's side of this interface.\npub trait Host {{\n{methods}}}\n{constants}")
}

pub(crate) fn layouts(world: &World) -> String {
    let mut out = format!("//! {NOTICE}\n\nuse granary_core::guest::wit;\n\n");
    out += "use super::canonical::{Lifted, Reader, Value, Writer};\n\n";
    out += "/// The module, name and parameters of each import: `i` for i32, and `L` for i64. None returns anything.\n";
    out += "pub(crate) const IMPORTS: &[(&str, &str, &str)] = &[\n";
    out.extend(world.signatures.iter().map(|it| format!("    {it:?},\n")));
    out += "];\n";
    for ty in world.interfaces.iter().flat_map(|interface| &interface.types) {
        let (lift, lower) = if ty.kind == Kind::Record { fields(ty) } else { cases(ty) };
        let body = format!(
            "const SIZE: usize = {};\nconst ALIGN: usize = {};\nconst FLAT: usize = {};\n\n\
             fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {{\n{}}}\n\n\
             fn lower(self, writer: &mut Writer) {{\n{}}}\n",
            ty.size,
            ty.align,
            ty.flat(),
            indented(&lift),
            indented(&lower),
        );
        out += &format!("\nimpl Value for {} {{\n{}}}\n", name(ty, true), indented(&body));
    }
    out
}

/// The bodies of a record's `lift` and `lower`.
fn fields(ty: &Type) -> (String, String) {
    let names = || ty.members.iter().map(|field| snake(&field.name));
    let lifted = String::from_iter(names().map(|name| format!("    {name}: reader.read()?,\n")));
    let lowered = names().map(|name| format!("writer.write(self.{name});\n"));
    (format!("Ok(Self {{\n{lifted}}})\n"), lowered.collect())
}

/// The bodies of a variant's `lift` and `lower`.
fn cases(ty: &Type) -> (String, String) {
    let (mut lifted, mut lowered, count) = (String::new(), String::new(), ty.members.len());
    for (tag, case) in ty.members.iter().enumerate() {
        let (read, pattern, value) = match case.ty {
            Some(_) => ("(reader.read()?)", "(value)", "value"),
            None => ("", "", "()"),
        };
        let (name, arm) = (
            upper_camel(&case.name),
            if tag + 1 == count {
                "_".to_owned()
            } else {
                tag.to_string()
            },
        );
        lifted += &format!("    {arm} => Self::{name}{read},\n");
        lowered += &format!("    Self::{name}{pattern} => writer.case::<Self>({tag}, {value}),\n");
    }
    (
        format!("Ok(match reader.tag::<Self>({count})? {{\n{lifted}}})\n"),
        format!("match self {{\n{lowered}}}\n"),
    )
}

fn name(ty: &Type, is_qualified: bool) -> String {
    match (&ty.name, ty.kind) {
        (Some((interface, name)), _) if is_qualified => format!("wit::{interface}::{}", upper_camel(name)),
        (Some((_, name)), _) => upper_camel(name),
        (None, Kind::Bool) => "bool".to_owned(),
        (None, Kind::Unsigned) => format!("u{}", 8 * ty.size),
        (None, Kind::Text) => "String".to_owned(),
        (None, Kind::Bytes) => "Vec<u8>".to_owned(),
        (None, Kind::List) => format!("Vec<{}>", name(ty.inner(), is_qualified)),
        (None, Kind::Option) => format!("Option<{}>", name(ty.inner(), is_qualified)),
        (None, Kind::Tuple) => tuple(ty.members.iter().flat_map(|it| &it.ty).map(|ty| name(ty, is_qualified))),
        (None, other) => panic!("a {other:?} needs a name here"),
    }
}

fn constant(function: &Function) -> String {
    snake(&function.name).to_uppercase()
}

fn tuple(items: impl Iterator<Item = String>) -> String {
    let items = Vec::from_iter(items);
    let comma = if items.len() == 1 { "," } else { "" };
    format!("({}{comma})", listed(items))
}

fn comment(docs: &str) -> String {
    String::from_iter(
        docs.lines()
            .map(|line| format!("/// {line}").trim_end().to_owned() + "\n"),
    )
}

fn indented(text: &str) -> String {
    String::from_iter(
        text.lines()
            .map(|line| format!("    {line}").trim_end().to_owned() + "\n"),
    )
}
