//! Writes a module that begins in the state which another one has after its initialization hook.
//!
//! **Not here:** running the hook ([`initialize`](crate::initialize)).

use granary_core::page::PAGE_SIZE;
use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{
    ConstExpr, DataSection, ExportSection, GlobalSection, MemorySection, Module, RawSection, SectionId,
};
use wasmparser::{Parser, Payload, ValType};

/// The name of the exported hook, `() -> ()`, and of the custom section that asks for it to be run by not being empty.
pub(crate) const INIT_HOOK: &str = "granary:grain/init";
/// Exports that have run, and must not run again.
const SPENT: [&str; 3] = [INIT_HOOK, "_initialize", "__wasm_call_ctors"];

/// Whether a module has an initialization hook that has not run yet.
pub fn has_init_hook(module: &[u8]) -> bool {
    let mut payloads = Parser::new(0).parse_all(module).map_while(Result::ok);
    payloads.any(|payload| {
        matches!(payload, Payload::CustomSection(section) if section.name() == INIT_HOOK && !section.data().is_empty())
    })
}

/// The checked `module` with `memory` as its data and `globals` as the initial values of its mutable globals, and without
/// its constructors and its hook.
pub(crate) fn initialized(module: &[u8], memory: &[u8], globals: &[u128]) -> Result<Vec<u8>, Error> {
    let mut out = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::MemorySection(reader) => {
                let mut memories = MemorySection::new();
                for ty in reader {
                    let mut ty = RoundtripReencoder.memory_type(ty?)?;
                    ty.minimum = memory.len() as u64 >> 16;
                    memories.memory(ty);
                }
                out.section(&memories);
            }
            Payload::GlobalSection(reader) => {
                let (mut section, mut values) = (GlobalSection::new(), globals.iter());
                for global in reader {
                    let global = global?;
                    let value = match global.ty.mutable.then(|| values.next()).flatten() {
                        Some(bits) => constant(global.ty.content_type, *bits),
                        None => RoundtripReencoder.const_expr(global.init_expr)?,
                    };
                    section.global(RoundtripReencoder.global_type(global.ty)?, &value);
                }
                out.section(&section);
            }
            Payload::ExportSection(reader) => {
                let mut exports = ExportSection::new();
                for export in reader {
                    let export = export?;
                    if !SPENT.contains(&export.name) {
                        RoundtripReencoder.parse_export(&mut exports, export)?;
                    }
                }
                out.section(&exports);
            }
            Payload::StartSection { .. } | Payload::DataCountSection { .. } | Payload::DataSection(_) => {}
            Payload::CustomSection(section) if section.name() == INIT_HOOK => {}
            other => {
                let Some((id, range)) = other.as_section() else {
                    continue;
                };
                let data = &module[range.start as usize..range.end as usize];
                out.section(&RawSection { id, data });
                // The data follows the code, which every module with a hook has.
                if id == u8::from(SectionId::Code) {
                    out.section(&segments(memory));
                }
            }
        }
    }
    Ok(out.finish())
}

/// One segment for each page that is not all zeros, without the zeros at its ends.
fn segments(memory: &[u8]) -> DataSection {
    let mut data = DataSection::new();
    for (index, page) in memory.chunks(PAGE_SIZE).enumerate() {
        let is_set = |byte: &u8| *byte != 0;
        if let Some((first, last)) = page.iter().position(is_set).zip(page.iter().rposition(is_set)) {
            let offset = ConstExpr::i32_const((index * PAGE_SIZE + first) as i32);
            data.active(0, &offset, page[first..=last].iter().copied());
        }
    }
    data
}

fn constant(ty: ValType, bits: u128) -> ConstExpr {
    match ty {
        ValType::I32 => ConstExpr::i32_const(bits as i32),
        ValType::I64 => ConstExpr::i64_const(bits as i64),
        ValType::F32 => ConstExpr::f32_const(wasm_encoder::Ieee32::new(bits as u32)),
        ValType::F64 => ConstExpr::f64_const(wasm_encoder::Ieee64::new(bits as u64)),
        ValType::V128 => ConstExpr::v128_const(bits as i128),
        ValType::Ref(_) => unreachable!("the check lets no mutable global hold a reference"),
    }
}
