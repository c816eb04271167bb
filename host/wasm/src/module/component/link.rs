//! Replaces a core module's WASI 0.2 imports by the functions of `wasi.wat`, which call WASI preview 1.
//!
//! The functions of the result are, in this order: the imports that stay, the imports of `wasi.wat`, the module's own
//! functions, those of `wasi.wat`, and a stub for each remaining WASI 0.2 import.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::LazyLock;

use wasm_encoder::reencode::{self, Reencode, utils};
use wasm_encoder::{CodeSection, Function, FunctionSection, ImportSection, NameMap, NameSection, TypeSection};
use wasmparser::{Import, KnownCustom, Name, Parser, TypeRef};

use super::{Census, ModuleError, WASI};

type Reencoded<T> = Result<T, reencode::Error<Infallible>>;

static LIBRARY: LazyLock<Census<'static>> = LazyLock::new(|| {
    static BYTES: LazyLock<Vec<u8>> =
        LazyLock::new(|| wat::parse_str(include_str!("wasi.wat")).expect("a test assembles it"));
    Census::take(&BYTES).expect("a test reads it")
});

/// The prefixes of interfaces whose resources a guest can never get.
const WITHOUT_HANDLES: [&str; 3] = ["wasi:filesystem/", "wasi:sockets/", "wasi:io/error"];

/// What takes the place of an import.
#[derive(Clone, Copy)]
enum Replacement {
    /// The function with this index in `wasi.wat`.
    Library(u32),
    /// Handles are constants, so dropping one does nothing.
    Nothing,
    /// A function that takes a handle which does not exist.
    Trap,
}

/// Whether this is an import that neither the host nor [`link`] provides.
pub(super) fn is_missing(import: &Import<'_>) -> bool {
    import.module != WASI && !import.module.starts_with("granary:") && replacement(import).is_none()
}

fn replacement(import: &Import<'_>) -> Option<Replacement> {
    let (interface, version) = import.module.split_once('@')?;
    if !matches!(import.ty, TypeRef::Func(_)) || !version.starts_with("0.2.") {
        return None;
    }
    if let Some(index) = LIBRARY.exported_function(&format!("{interface}#{}", import.name)) {
        return Some(Replacement::Library(index));
    }
    let has_no_handles = WITHOUT_HANDLES.iter().any(|prefix| interface.starts_with(prefix));
    if import.name.starts_with("[resource-drop]") {
        let is_known = has_no_handles || interface.starts_with("wasi:io/") || interface.starts_with("wasi:cli/");
        return is_known.then_some(Replacement::Nothing);
    }
    has_no_handles.then_some(Replacement::Trap)
}

/// Returns `module` without WASI 0.2 imports.
pub(super) fn link(module: &[u8], census: &Census<'_>) -> Result<Vec<u8>, ModuleError> {
    if census.imports.iter().all(|import| replacement(import).is_none()) {
        return Ok(module.to_vec());
    }
    let mut linked = wasm_encoder::Module::new();
    Linker::new(census)?
        .parse_core_module(&mut linked, Parser::new(0), module)
        .map_err(|error| ModuleError::Invalid(error.to_string()))?;
    Ok(linked.finish())
}

/// Copies the module, and appends the library's items to each section.
struct Linker {
    /// The new index of each function that the module imports.
    imported: Vec<u32>,
    /// The new index of the module's first own function.
    first_own: u32,
    /// The type, the body and the import's name of each stub.
    stubs: Vec<(u32, Function, String)>,
    first_stub: u32,
    library: LibraryIndexes,
    has_names: bool,
}

/// Moves the library's indexes to their place in the result.
#[derive(Default)]
struct LibraryIndexes {
    first_type: u32,
    functions: Vec<u32>,
}

impl Linker {
    fn new(census: &Census<'_>) -> Result<Linker, ModuleError> {
        let imports: Vec<_> = function_imports(census)
            .map(|import| (import, replacement(import)))
            .collect();
        let staying = imports.iter().filter(|(_, replacement)| replacement.is_none()).count() as u32;
        let preview_1 = function_imports(&LIBRARY)
            .filter(|import| import.module == WASI)
            .count() as u32;
        let first_own = staying + preview_1;
        let first_of_library = first_own + census.bodies.len() as u32;
        let mut linker = Linker {
            imported: Vec::new(),
            first_own,
            stubs: Vec::new(),
            first_stub: first_of_library + LIBRARY.bodies.len() as u32,
            library: LibraryIndexes::default(),
            has_names: false,
        };
        let mut next_staying = 0..;
        let in_library = |index: u32| first_of_library + index - LIBRARY.imported_functions;
        for (old, (import, replacement)) in (0..).zip(imports) {
            let new = match replacement {
                None => next_staying.next().expect("the range has no end"),
                Some(Replacement::Library(index)) if census.function_type(old) == LIBRARY.function_type(index) => {
                    in_library(index)
                }
                Some(Replacement::Library(_)) => {
                    return Err(ModuleError::ImportType {
                        import: format!("`{}` `{}`", import.module, import.name),
                        expected: "expected that of WASI 0.2".to_owned(),
                    });
                }
                Some(stub) => linker.add_stub(census.functions[old as usize], stub, import),
            };
            linker.imported.push(new);
        }
        let realloc = census
            .exported_function("cabi_realloc")
            .ok_or_else(|| ModuleError::NoWorld {
                missing: vec!["cabi_realloc".to_owned()],
            })?;
        // The library imports `cabi_realloc` after the functions of preview 1.
        let imported = (staying..first_own).chain([linker.moved(realloc)]);
        linker.library = LibraryIndexes {
            first_type: census.types.len() as u32,
            functions: imported.chain(first_of_library..linker.first_stub).collect(),
        };
        Ok(linker)
    }

    fn add_stub(&mut self, ty: u32, replacement: Replacement, import: &Import<'_>) -> u32 {
        let mut body = Function::new([]);
        if matches!(replacement, Replacement::Trap) {
            body.instructions().unreachable();
        }
        body.instructions().end();
        self.stubs
            .push((ty, body, format!("{:.100}#{:.100}", import.module, import.name)));
        self.first_stub + self.stubs.len() as u32 - 1
    }

    fn moved(&self, function: u32) -> u32 {
        match self.imported.get(function as usize) {
            Some(new) => *new,
            // Validation does not cover the indexes in a name section.
            None => (function - self.imported.len() as u32).saturating_add(self.first_own),
        }
    }
}

fn function_imports<'c, 'a>(census: &'c Census<'a>) -> impl Iterator<Item = &'c Import<'a>> {
    let is_function = |import: &&Import<'_>| matches!(import.ty, TypeRef::Func(_) | TypeRef::FuncExact(_));
    census.imports.iter().filter(is_function)
}

impl Reencode for LibraryIndexes {
    type Error = Infallible;

    fn type_index(&mut self, ty: u32) -> Reencoded<u32> {
        Ok(self.first_type + ty)
    }

    fn function_index(&mut self, function: u32) -> Reencoded<u32> {
        Ok(self.functions[function as usize])
    }
}

impl Reencode for Linker {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Reencoded<u32> {
        Ok(self.moved(function))
    }

    fn parse_type_section(&mut self, types: &mut TypeSection, own: wasmparser::TypeSectionReader<'_>) -> Reencoded<()> {
        utils::parse_type_section(self, types, own)?;
        let of_library = LIBRARY.sections.types.clone().expect("the library has functions");
        self.library.parse_type_section(types, of_library)
    }

    fn parse_import_section(
        &mut self,
        imports: &mut ImportSection,
        own: wasmparser::ImportSectionReader<'_>,
    ) -> Reencoded<()> {
        for import in own.into_imports() {
            let import = import?;
            if replacement(&import).is_none() {
                imports.import(import.module, import.name, self.entity_type(import.ty)?);
            }
        }
        for import in LIBRARY.imports.iter().filter(|import| import.module == WASI) {
            imports.import(import.module, import.name, self.library.entity_type(import.ty)?);
        }
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        functions: &mut FunctionSection,
        own: wasmparser::FunctionSectionReader<'_>,
    ) -> Reencoded<()> {
        utils::parse_function_section(self, functions, own)?;
        let of_library = LIBRARY.sections.functions.clone().expect("the library has functions");
        self.library.parse_function_section(functions, of_library)?;
        for (ty, ..) in &self.stubs {
            functions.function(*ty);
        }
        Ok(())
    }

    fn parse_code_section(&mut self, code: &mut CodeSection, own: wasmparser::CodeSectionReader<'_>) -> Reencoded<()> {
        utils::parse_code_section(self, code, own)?;
        for body in &LIBRARY.bodies {
            self.library.parse_function_body(code, body.clone())?;
        }
        for (_, body, _) in &self.stubs {
            code.function(body);
        }
        Ok(())
    }

    fn parse_custom_section(
        &mut self,
        module: &mut wasm_encoder::Module,
        section: wasmparser::CustomSectionReader<'_>,
    ) -> Reencoded<()> {
        match section.as_known() {
            // Each section would repeat the names of all stubs.
            KnownCustom::Name(_) if std::mem::replace(&mut self.has_names, true) => {}
            KnownCustom::Name(names) => _ = module.section(&self.names(names)),
            // DWARF refers to offsets in the code, which have changed.
            _ if section.name().starts_with(".debug_") => {}
            _ => _ = module.section(&self.custom_section(section)?),
        }
        Ok(())
    }
}

impl Linker {
    /// The names that backtraces and the check use. A malformed entry ends its list, as it is only a custom section.
    fn names(&self, own: wasmparser::NameSectionReader<'_>) -> NameSection {
        let (mut functions, mut globals) = (BTreeMap::new(), BTreeMap::new());
        for list in own.map_while(Result::ok) {
            match list {
                Name::Function(list) => {
                    let list = list.into_iter().map_while(Result::ok);
                    functions.extend(list.map(|naming| (self.moved(naming.index), naming.name)));
                }
                Name::Global(list) => {
                    let list = list.into_iter().map_while(Result::ok);
                    globals.extend(list.map(|naming| (naming.index, naming.name)));
                }
                _ => {}
            }
        }
        functions.extend((self.first_stub..).zip(self.stubs.iter().map(|(.., name)| name.as_str())));
        let encode = |names: BTreeMap<u32, &str>| {
            let mut map = NameMap::new();
            names.into_iter().for_each(|(index, name)| map.append(index, name));
            map
        };
        let mut section = NameSection::new();
        section.functions(&encode(functions));
        section.globals(&encode(globals));
        section
    }
}
