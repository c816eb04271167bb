//! The TypeScript SDK's types of the imports, and the table from which its test host converts their values.

use std::collections::BTreeMap;

use crate::model::{Kind, Member, NOTICE, Type, World, listed, snake, upper_camel};

const LAYOUT: &str = "\
/** A type in the canonical ABI. The members are its fields or cases, or the element of a list. */
export interface Layout {
  kind: 'bool' | 'unsigned' | 'text' | 'bytes' | 'list' | 'option' | 'result' | 'record' | 'tuple' | 'variant' | 'enum';
  size: number;
  align: number;
  /** How many core values it takes as a parameter. */
  flat: number;
  members: [name: string, layout?: Layout][];
}
";

/// The declared types that the functions use, by name.
#[derive(Default)]
struct Declarations {
    types: BTreeMap<String, String>,
    /// Each after those that it refers to.
    layouts: Vec<String>,
}

pub(crate) fn module(world: &World) -> String {
    let (mut declared, mut functions, mut table) = (Declarations::default(), String::new(), String::new());
    for (interface, function) in world.functions() {
        let (name, params) = (format!("'{}.{}'", interface.name, function.name), &function.params);
        let result = function.result.as_ref();
        let returned = result.map_or("undefined".to_owned(), |ty| declared.name(ty));
        functions += &format!("  {name}({}): {returned};\n", listed(declared.fields(params)));
        let layouts = listed(
            [Some(params), result]
                .into_iter()
                .flatten()
                .map(|ty| declared.layout(ty)),
        );
        table += &format!("  {name}: [{layouts}],\n");
    }
    let types = String::from_iter(
        declared
            .types
            .iter()
            .map(|(name, ty)| format!("export type {name} = {ty};\n")),
    );
    format!(
        "// {NOTICE}\n\n{types}\nexport interface Functions {{\n{functions}}}\n\n{LAYOUT}\n{}\n\
         export const LAYOUTS: Record<keyof Functions, [params: Layout, result?: Layout]> = {{\n{table}}};\n",
        declared.layouts.concat(),
    )
}

impl Declarations {
    fn name(&mut self, ty: &Type) -> String {
        let written = match ty.kind {
            Kind::Bool => "boolean".to_owned(),
            Kind::Unsigned => "number".to_owned(),
            Kind::Text => "string".to_owned(),
            Kind::Bytes => "Uint8Array".to_owned(),
            Kind::List => format!("readonly {}[]", self.name(ty.inner())),
            Kind::Option => format!("{} | undefined", self.name(ty.inner())),
            Kind::Record | Kind::Tuple => format!("{{ {} }}", self.fields(ty).join("; ")),
            Kind::Result | Kind::Variant => Vec::from_iter(ty.members.iter().map(|it| self.case(it))).join(" | "),
            Kind::Enum => Vec::from_iter(ty.members.iter().map(|case| format!("'{}'", case.name))).join(" | "),
        };
        let Some((_, name)) = &ty.name else { return written };
        let earlier = self.types.insert(upper_camel(name), written.clone());
        assert!(
            earlier.is_none_or(|it| it == written),
            "two interfaces declare `{name}`"
        );
        upper_camel(name)
    }

    fn fields(&mut self, ty: &Type) -> Vec<String> {
        let mut field = |member: &Member, inner: &Type| {
            let optional = if ty.kind == Kind::Record && inner.kind == Kind::Option {
                "?"
            } else {
                ""
            };
            format!("{}{optional}: {}", ty.script_name(member), self.name(inner))
        };
        Vec::from_iter(ty.members.iter().filter_map(|it| Some(field(it, it.ty.as_ref()?))))
    }

    fn case(&mut self, case: &Member) -> String {
        let value = (case.ty.as_ref()).map_or("value?: undefined".to_owned(), |ty| format!("value: {}", self.name(ty)));
        format!("{{ kind: '{}'; {value} }}", case.name)
    }

    fn layout(&mut self, ty: &Type) -> String {
        let members = listed(ty.members.iter().map(|member| {
            let layout = member.ty.as_ref().map(|ty| format!(", {}", self.layout(ty)));
            format!("['{}'{}]", ty.script_name(member), layout.unwrap_or_default())
        }));
        let (kind, size, align, flat) = (format!("{:?}", ty.kind).to_lowercase(), ty.size, ty.align, ty.flat());
        let layout = format!("{{ kind: '{kind}', size: {size}, align: {align}, flat: {flat}, members: [{members}] }}");
        let name = match (&ty.name, ty.kind) {
            (Some((_, name)), _) => snake(name).to_uppercase(),
            (None, Kind::Bool | Kind::Text | Kind::Bytes) => kind.to_uppercase(),
            (None, Kind::Unsigned) => format!("U{}", 8 * size),
            (None, _) => return layout,
        };
        let declared = format!("const {name}: Layout = {layout};\n");
        if !self.layouts.contains(&declared) {
            self.layouts.push(declared);
        }
        name
    }
}
