//! The table from which the JavaScript engine converts values and calls imports (`canonical.c`).

use crate::model::{Kind, NOTICE, Type, World, listed, snake};

/// The declarations of types, each once and after those that it refers to.
#[derive(Default)]
struct Types(Vec<String>);

pub(crate) fn table(world: &World) -> String {
    let (mut types, mut calls, mut entries) = (Types::default(), String::new(), String::new());
    for (interface, function) in world.functions() {
        let symbol = snake(&format!("{}-{}", interface.name, function.name));
        let width = |letter| if letter == 'L' { "uint64_t" } else { "uint32_t" };
        let params = listed(function.signature.chars().map(|letter| width(letter).to_owned()));
        let args = listed((0..function.signature.len()).map(|at| format!("flat[{at}]")));
        calls += &format!(
            "__attribute__((import_module({:?}), import_name({:?}))) void import_{symbol}({params});\n\
             static void call_{symbol}(const uint64_t *flat) {{ import_{symbol}({args}); }}\n",
            interface.module, function.name,
        );
        let (params, result) = (
            types.address(Some(&function.params)),
            types.address(function.result.as_ref()),
        );
        let name = format!("{}.{}", interface.name, function.name);
        entries += &format!("    {{{name:?}, {params}, {result}, call_{symbol}}},\n");
    }
    let types = (types.0.iter().enumerate()).map(|(at, ty)| format!("static const Type type_{at} = {ty};\n"));
    let types = String::from_iter(types);
    format!("// {NOTICE}\n\n{types}\n{calls}\nstatic const Function functions[] = {{\n{entries}}};\n")
}

impl Types {
    fn address(&mut self, ty: Option<&Type>) -> String {
        let Some(ty) = ty else { return "NULL".to_owned() };
        let members = ty.members.iter();
        let members =
            listed(members.map(|it| format!("{{{:?}, {}}}", ty.script_name(it), self.address(it.ty.as_ref()))));
        let members = if members.is_empty() {
            "NULL".to_owned()
        } else {
            format!("(const Part[]){{{members}}}")
        };
        let kind = if ty.kind == Kind::Result {
            Kind::Variant
        } else {
            ty.kind
        };
        let kind = format!("{kind:?}").to_uppercase();
        let (size, align, flat, count) = (ty.size, ty.align, ty.flat(), ty.members.len());
        let declared = format!("{{{kind}, {size}, {align}, {flat}, {count}, {members}}}");
        let at = self.0.iter().position(|known| *known == declared).unwrap_or_else(|| {
            self.0.push(declared);
            self.0.len() - 1
        });
        format!("&type_{at}")
    }
}
