//! Arguments that only the guest can refuse. The unit tests of `host/http` have those that the host refuses.

use super::{probe_with, refused, unchanged};

#[test]
fn numbers_of_other_widths_are_the_guests_to_refuse() {
    let (_host, mut client) = probe_with(&[]);
    for body in [
        "[-1, 0]",
        "[4294967296, 0]",
        "[1, 256]",
        "[1, -1]",
        "[1.0, 0]",
        "[1e400, 0]",
    ] {
        refused(&client.call("probe/a/fill", body), 400, "bad_arguments", body);
    }
    for body in [r#"["\ud800"]"#, r#"["\udc00\ud800"]"#, "[1e400]"] {
        refused(&client.call("probe/a/echo", body), 400, "bad_arguments", body);
    }
    unchanged(&mut client);
    assert_eq!(client.call("probe/a/add", "[9223372036854775807]").integer(), i64::MAX);
}
