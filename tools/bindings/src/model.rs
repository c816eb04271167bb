//! The imports of the world, with their layouts in the canonical ABI, in the shape that the generators need.
//!
//! The host cannot use wasmtime's generated bindings, because it runs core modules in order to snapshot them.

use wit_bindgen_core::wit_parser::abi::{AbiVariant, WasmType};
use wit_bindgen_core::wit_parser::{self as wit, Docs, Resolve, SizeAlign, TypeDefKind, TypeOwner, WorldId, WorldItem};

/// The interfaces that a turn answers. Each becomes a trait that the grain engine implements.
const OF_TURNS: [&str; 7] = ["cancellation", "urls", "rows", "sockets", "webhooks", "tokens", "blobs"];
/// The interfaces that are answered by whoever runs the instance.
const OF_INSTANCES: [&str; 2] = ["tasks", "crypto"];
/// The functions that wait for other hosts.
const WAITING: [&str; 6] = [
    "blobs.get",
    "cancellation.cancel",
    "rows.find",
    "rows.claim",
    "rows.count",
    "tokens.revoke",
];

/// The first line of each generated file, after its comment marker.
pub(crate) const NOTICE: &str = "`cargo run -p bindings` writes this file from `wit/`.";

pub(crate) struct World {
    /// Those for which code is generated. The others have few types, and are written by hand.
    pub(crate) interfaces: Vec<Interface>,
    /// The module, name and [`Function::signature`] of every import.
    pub(crate) signatures: Vec<(String, String, String)>,
}

pub(crate) struct Interface {
    pub(crate) name: String,
    /// Its name in a module's imports.
    pub(crate) module: String,
    pub(crate) docs: String,
    pub(crate) is_of_turns: bool,
    pub(crate) types: Vec<Type>,
    pub(crate) functions: Vec<Function>,
}

pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) docs: String,
    pub(crate) waits: bool,
    /// A tuple.
    pub(crate) params: Type,
    pub(crate) result: Option<Type>,
    /// The parameters of the core function: `i` for i32, and `L` for i64.
    pub(crate) signature: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Unsigned,
    Text,
    Bytes,
    List,
    Option,
    Result,
    Record,
    Tuple,
    Variant,
    Enum,
}

#[derive(Clone)]
pub(crate) struct Type {
    pub(crate) kind: Kind,
    /// Its interface and its name there, if it is declared.
    pub(crate) name: Option<(String, String)>,
    pub(crate) docs: String,
    pub(crate) size: usize,
    pub(crate) align: usize,
    /// Its fields or cases, or the element of a list.
    pub(crate) members: Vec<Member>,
}

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) docs: String,
    pub(crate) ty: Option<Type>,
}

struct Reader<'a> {
    resolve: &'a Resolve,
    world: WorldId,
    sizes: SizeAlign,
}

impl World {
    pub(crate) fn read(resolve: &Resolve, world: WorldId) -> World {
        let mut sizes = SizeAlign::default();
        sizes.fill(resolve, world).expect("no type is too large for memory");
        let reader = Reader { resolve, world, sizes };
        let (mut interfaces, mut signatures) = (Vec::new(), Vec::new());
        for (key, item) in &resolve.worlds[world].imports {
            let WorldItem::Interface { id, .. } = item else {
                continue;
            };
            let (interface, module) = (&resolve.interfaces[*id], resolve.name_world_key(key));
            let functions = interface.functions.values();
            signatures.extend(functions.map(|it| (module.clone(), it.name.clone(), reader.signature(it))));
            let name = interface.name.as_deref().expect("the world names its imports");
            if OF_TURNS.contains(&name) || OF_INSTANCES.contains(&name) {
                interfaces.push(reader.interface(name, module, interface));
            }
        }
        World { interfaces, signatures }
    }

    pub(crate) fn functions(&self) -> impl Iterator<Item = (&Interface, &Function)> {
        (self.interfaces.iter()).flat_map(|interface| interface.functions.iter().map(move |it| (interface, it)))
    }
}

impl Reader<'_> {
    fn interface(&self, name: &str, module: String, interface: &wit::Interface) -> Interface {
        let types = interface.types.values().map(|id| self.ty(wit::Type::Id(*id)));
        let function = |function: &wit::Function| {
            let layout = self.sizes.params(function.params.iter().map(|param| &param.ty));
            let params = (function.params.iter()).map(|it| self.member(&it.name, &Docs::default(), Some(it.ty)));
            Function {
                name: function.name.clone(),
                docs: text(&function.docs),
                waits: WAITING.contains(&&*format!("{name}.{}", function.name)),
                params: Type {
                    kind: Kind::Tuple,
                    name: None,
                    docs: String::new(),
                    size: layout.size.size_wasm32(),
                    align: layout.align.align_wasm32(),
                    members: params.collect(),
                },
                result: function.result.map(|ty| self.ty(ty)),
                signature: self.signature(function),
            }
        };
        Interface {
            name: name.to_owned(),
            module,
            docs: text(&interface.docs),
            is_of_turns: OF_TURNS.contains(&name),
            types: Vec::from_iter(types.filter(|ty| ty.name.as_ref().is_some_and(|(owner, _)| owner == name))),
            functions: interface.functions.values().map(function).collect(),
        }
    }

    fn signature(&self, function: &wit::Function) -> String {
        let signature = self
            .resolve
            .wasm_signature(self.world, AbiVariant::GuestImport, function);
        assert!(signature.results.is_empty(), "`{}` returns a scalar", function.name);
        let letter = |ty: &WasmType| match ty {
            WasmType::I32 | WasmType::Pointer | WasmType::Length => 'i',
            WasmType::I64 | WasmType::PointerOrI64 => 'L',
            WasmType::F32 | WasmType::F64 => panic!("`{}` takes a float", function.name),
        };
        signature.params.iter().map(letter).collect()
    }

    fn ty(&self, ty: wit::Type) -> Type {
        let mut read = Type {
            kind: Kind::Unsigned,
            name: None,
            docs: String::new(),
            size: self.sizes.size(&ty).size_wasm32(),
            align: self.sizes.align(&ty).align_wasm32(),
            members: Vec::new(),
        };
        match ty {
            wit::Type::Bool => read.kind = Kind::Bool,
            wit::Type::U16 | wit::Type::U32 | wit::Type::U64 => {}
            wit::Type::String => read.kind = Kind::Text,
            wit::Type::Id(id) => {
                let declared = &self.resolve.types[id];
                if let TypeDefKind::Type(used) = declared.kind {
                    return self.ty(used);
                }
                (read.kind, read.members) = self.members(&declared.kind);
                read.docs = text(&declared.docs);
                if let TypeOwner::Interface(owner) = declared.owner {
                    read.name = self.resolve.interfaces[owner].name.clone().zip(declared.name.clone());
                }
            }
            other => panic!("the generators do not support {other:?}"),
        }
        read
    }

    fn members(&self, kind: &TypeDefKind) -> (Kind, Vec<Member>) {
        let plain = |name, ty| self.member(name, &Docs::default(), ty);
        match kind {
            TypeDefKind::List(wit::Type::U8) => (Kind::Bytes, Vec::new()),
            TypeDefKind::List(element) => (Kind::List, vec![plain("element", Some(*element))]),
            TypeDefKind::Option(some) => (Kind::Option, vec![plain("none", None), plain("some", Some(*some))]),
            TypeDefKind::Result(it) => (Kind::Result, vec![plain("ok", it.ok), plain("err", it.err)]),
            TypeDefKind::Record(it) => {
                let fields = it.fields.iter().map(|it| self.member(&it.name, &it.docs, Some(it.ty)));
                (Kind::Record, fields.collect())
            }
            TypeDefKind::Variant(it) => {
                let cases = it.cases.iter().map(|it| self.member(&it.name, &it.docs, it.ty));
                (Kind::Variant, cases.collect())
            }
            TypeDefKind::Enum(it) => {
                let cases = it.cases.iter().map(|it| self.member(&it.name, &it.docs, None));
                (Kind::Enum, cases.collect())
            }
            other => panic!("the generators do not support {other:?}"),
        }
    }

    fn member(&self, name: &str, docs: &Docs, ty: Option<wit::Type>) -> Member {
        Member {
            name: name.to_owned(),
            docs: text(docs),
            ty: ty.map(|ty| self.ty(ty)),
        }
    }
}

impl Type {
    /// How many core values it takes as a parameter.
    pub(crate) fn flat(&self) -> usize {
        let members = self.members.iter().flat_map(|it| &it.ty).map(Type::flat);
        match self.kind {
            Kind::Bool | Kind::Unsigned => 1,
            Kind::Text | Kind::Bytes | Kind::List => 2,
            Kind::Record | Kind::Tuple => members.sum(),
            Kind::Option | Kind::Result | Kind::Variant | Kind::Enum => 1 + members.max().unwrap_or(0),
        }
    }

    /// The type of a list's elements, or of an option's value.
    pub(crate) fn inner(&self) -> &Type {
        let inner = self.members.last().and_then(|member| member.ty.as_ref());
        inner.expect("a list or an option has a type")
    }

    /// A member's name in JavaScript, where fields are in camel case and cases keep their names.
    pub(crate) fn script_name(&self, member: &Member) -> String {
        match self.kind {
            Kind::Record | Kind::Tuple => member.name[..1].to_owned() + &upper_camel(&member.name)[1..],
            _ => member.name.clone(),
        }
    }
}

fn text(docs: &Docs) -> String {
    docs.contents.clone().unwrap_or_default()
}

pub(crate) fn upper_camel(name: &str) -> String {
    let words = name.split('-').map(|word| word[..1].to_uppercase() + &word[1..]);
    words.collect()
}

pub(crate) fn snake(name: &str) -> String {
    name.replace('-', "_")
}

/// Joins items with commas.
pub(crate) fn listed(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}
