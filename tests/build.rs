//! Joins the examples of the Rust client's guide into one program, which `cluster/clients/guides.rs` compiles.

use std::path::Path;
use std::{env, fs};

const GUIDE: &str = "../docs/guides/rust-client.md";

fn main() {
    println!("cargo::rerun-if-changed={GUIDE}");
    let guide = fs::read_to_string(GUIDE).expect("the guide is in the repository");
    let mut examples = guide.split("```rust\n").skip(1).flat_map(|it| it.split("```").next());
    // The first example is a whole program, and the others continue its `main`.
    let program = examples.next().expect("the guide has an example");
    let (begin, end) = program.rsplit_once("Ok(())").expect("its `main` returns `Ok(())`");
    let program = format!("{begin}{}Ok(()){end}", examples.collect::<String>());
    let directory = env::var_os("OUT_DIR").expect("cargo sets it");
    fs::write(Path::new(&directory).join("rust-client.rs"), program).expect("the directory is writable");
}
