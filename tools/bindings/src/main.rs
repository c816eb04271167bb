//! `cargo run -p bindings`: generates the code that follows from `wit/`, for the host and the SDKs. With `--check` it
//! compares the files instead.

mod c;
mod model;
mod rust;
mod typescript;

use std::error::Error;
use std::fs;
use std::path::Path;

use wit_bindgen_core::wit_parser::{Resolve, WorldId};
use wit_bindgen_core::{Files, WorldGenerator};
use wit_bindgen_rust::Opts;

use self::model::World;

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(root.join("wit"))?;
    let id = resolve.select_world(&[package], Some("effect-grain"))?;
    let world = World::read(&resolve, id);
    let files = [
        ("guest-sdk/src/bindings/generated.rs", rust_guest(&mut resolve, id)?),
        ("host/core/src/guest/wit/generated.rs", rust::records(&world)),
        ("host/wasm/src/abi/generated.rs", rust::layouts(&world)),
        ("guest-sdk/typescript/engine/generated.inc", c::table(&world)),
        ("guest-sdk/typescript/src/wit/generated.ts", typescript::module(&world)),
    ];
    let is_check = std::env::args().any(|arg| arg == "--check");
    for (name, text) in files {
        // An unchanged file keeps its time, or cargo would build all that depends on it.
        if fs::read_to_string(root.join(name)).is_ok_and(|old| old == text) {
            continue;
        }
        if is_check {
            return Err(format!("{name} does not match wit/: run `cargo run -p bindings`").into());
        }
        fs::write(root.join(name), text)?;
    }
    Ok(())
}

fn rust_guest(resolve: &mut Resolve, world: WorldId) -> Result<String, Box<dyn Error>> {
    const HEAD: &str =
        "//! The world `effect-grain` of `wit/`, by wit-bindgen. `cargo run -p bindings` writes this file.\n\n";
    let options = Opts {
        format: true,
        pub_export_macro: true,
        export_macro_name: Some("export_world".to_owned()),
        default_bindings_module: Some("granary_sdk::bindings".to_owned()),
        generate_all: true,
        ..Opts::default()
    };
    let mut files = Files::default();
    options.build().generate(resolve, world, &mut files)?;
    let (_, text) = files.iter().next().ok_or("the generator wrote nothing")?;
    Ok(format!("{HEAD}{}", std::str::from_utf8(text)?))
}
