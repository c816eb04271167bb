//! `cargo run -p bindings`: makes the SDK's bindings to `wit/` anew. With `--check` it compares them instead.

use std::error::Error;
use std::fs;
use std::path::Path;

use wit_bindgen_core::wit_parser::Resolve;
use wit_bindgen_core::{Files, WorldGenerator};
use wit_bindgen_rust::Opts;

const FILE: &str = "guest-sdk/src/bindings/generated.rs";
const HEAD: &str =
    "//! The world `effect-grain` of `wit/`, by wit-bindgen. `cargo run -p bindings` writes this file.\n\n";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (file, text) = (root.join(FILE), generate(&root.join("wit"))?);
    if !std::env::args().any(|arg| arg == "--check") {
        return Ok(fs::write(file, text)?);
    }
    match fs::read_to_string(file)? == text {
        true => Ok(()),
        false => Err(format!("{FILE} isn't what wit/ says: `cargo run -p bindings` writes it").into()),
    }
}

fn generate(wit: &Path) -> Result<String, Box<dyn Error>> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(wit)?;
    let world = resolve.select_world(&[package], Some("effect-grain"))?;
    let options = Opts {
        format: true,
        pub_export_macro: true,
        export_macro_name: Some("export_world".to_owned()),
        default_bindings_module: Some("granary_sdk::bindings".to_owned()),
        generate_all: true,
        ..Opts::default()
    };
    let mut files = Files::default();
    options.build().generate(&mut resolve, world, &mut files)?;
    let (_, text) = files.iter().next().ok_or("the generator wrote nothing")?;
    Ok(format!("{HEAD}{}", std::str::from_utf8(text)?))
}
