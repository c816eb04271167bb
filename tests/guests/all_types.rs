//! The build script of a crate with several test guests. As in `granary dev`, the SDK then puts all of its types into one
//! module, so rustc and the hosts compile the code that they share only once.

fn main() {
    println!("cargo::rustc-env=GRANARY_EXPORT_ALL=1");
}
