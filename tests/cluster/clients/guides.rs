//! The examples in the guides to the Rust client and the Python client.

use granary_tests::{built, cli};

use super::driver::{has_interpreters, python};
use super::host_with;

#[expect(unused, reason = "the examples are only compiled")]
mod rust {
    use wallet::{Deposit, Refusal};

    include!(concat!(env!("OUT_DIR"), "/rust-client.rs"));
}

#[test]
fn slow_the_python_examples_run() {
    if !has_interpreters() {
        return;
    }
    let host = host_with(&[]);
    host.served("wallet/bob/open", r#"["ann", "17"]"#);
    let guide = std::fs::read_to_string(built::repository().join("docs/guides/python-client.md")).unwrap();
    let examples = guide.split("```python\n").skip(1).flat_map(|it| it.split("```").next());
    let program = (examples.collect::<String>() + "import asyncio\nasyncio.run(main())\n")
        .replace("http://127.0.0.1:7777", &host.url())
        // Streams do not end by themselves.
        .replace("print(balance)", "break")
        .replace("for page in pages:", "for page in [next(pages)]:")
        .replace(
            r#"print(event.data["amount"])"#,
            r#"print(event.data["amount"]); break"#,
        );
    let generated = built::repository().join("tools/client-python/example");
    let ran = cli::run(python().args(["-c", &program]).current_dir(generated));
    let printed: Vec<&str> = ran.ok().lines().collect();
    // The other lines depend on when the message runs.
    assert_eq!([printed[0], printed[2], printed[3]], ["50", "50", "bob 0"]);
    assert_eq!(printed[4], "1");
    assert!(printed[5].contains("Missing"), "{printed:?}");
}
