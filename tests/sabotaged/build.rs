//! Has the linker send the binary's copies through `src/copies.rs`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=memcpy,--wrap=memmove");
}
