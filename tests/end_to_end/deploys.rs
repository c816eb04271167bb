//! `granary deploy`: the type's name, and how a host's refusal looks.

use std::fs::{self, File};

use granary_tests::cli::granary;
use granary_tests::{Host, built};

#[test]
fn slow_a_type_named_after_the_file_is_used_until_the_module_s_type_exists() {
    let host = Host::start();
    let file = host.scratch().join("page_views.wasm");
    fs::copy(built::module("counter"), &file).unwrap();
    let file = file.to_str().unwrap();
    granary(&host, &["deploy", file, "--type", "page-views"]).ok();

    let deployed = granary(&host, &["deploy", file]);
    assert!(
        deployed.ok().starts_with("page-views revision 1"),
        "{}",
        deployed.stdout
    );
    assert!(deployed.stderr.contains("--type counter"), "{}", deployed.stderr);
    assert!(!granary(&host, &["ls"]).ok().contains("counter"));

    for words in [&["deploy", file, "--type", "counter"][..], &["deploy", file]] {
        let deployed = granary(&host, words);
        assert!(deployed.ok().starts_with("counter revision 1"), "{}", deployed.stdout);
    }
}

#[test]
fn slow_a_module_without_a_name_of_the_sdk_s_describes_itself() {
    let host = Host::start();
    let mut module = built::module_bytes("counter");
    let name = b"granary:grain/type";
    let at = module.windows(name.len()).position(|window| window == name).unwrap();
    // Another section's name, as in a module that was made without the SDK.
    module[at] = b'G';
    let file = host.scratch().join("chat_server.wasm");
    fs::write(&file, module).unwrap();
    let deployed = granary(&host, &["deploy", file.to_str().unwrap()]);
    assert!(deployed.ok().starts_with("counter revision 1"), "{}", deployed.stdout);
}

#[test]
fn a_module_that_is_too_long_is_refused_in_the_host_s_words() {
    let host = Host::start();
    let file = host.scratch().join("long.wasm");
    File::create(&file).unwrap().set_len(39 << 20).unwrap();
    let refused = granary(&host, &["deploy", file.to_str().unwrap()]);
    refused.expect(1);
    let said = &refused.stderr;
    assert!(
        said.contains("the module of `long` is larger than the limit of") && said.contains("too_large"),
        "{said}"
    );
}
