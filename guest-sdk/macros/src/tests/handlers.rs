//! The messages for mistakes with socket hooks and visitors.

use super::{expand, mistakes, tokens};

const HOOK: &str = "#[on_message] fn heard(&mut self, socket: Socket, message: Message) {}";

#[track_caller]
fn refuses(options: &str, block: &str, expect: &str) {
    let found = mistakes(expand::grain(tokens(options), tokens(block)));
    assert!(found.len() == 1 && found[0].contains(expect), "{block}\n{found:#?}");
}

#[test]
#[cfg(not(feature = "http"))]
fn a_socket_hook_names_its_feature() {
    let block = format!("impl Room {{ {HOOK} }}");
    refuses("", &block, "requires granary-sdk's feature `http`");
}

#[test]
#[cfg(feature = "http")]
fn a_mistake_with_a_socket_hook_is_the_only_error() {
    let block = |functions: &str| format!("impl Room {{ {functions} }}");
    for (functions, expect) in [
        (HOOK.replace("socket: Socket, ", ""), "must look like `fn heard("),
        (HOOK.replace("{}", "-> u8 { 1 }"), "may return `Result<(), E>`"),
        (HOOK.replace("&mut self, ", ""), "takes `&mut self`"),
        (HOOK.replace("on_message", "on_message(text)"), "takes no options"),
        (format!("#[read] {}", HOOK.replace("mut ", "")), "cannot be a read"),
        (format!("#[users] {HOOK}"), "belongs on the handler"),
        (format!("#[http] {HOOK}"), "an HTTP handler cannot be"),
        (format!("#[on_close] {HOOK}"), "at most one"),
        (format!("{HOOK} {}", HOOK.replace("heard", "other")), "at most one"),
    ] {
        refuses("", &block(&functions), expect);
    }
    for (options, expect) in [
        ("stateless", "cannot have sockets"),
        ("durability = \"volatile\"", "cannot have sockets"),
    ] {
        refuses(options, &block(HOOK), expect);
    }
}

#[test]
fn visitors_is_a_flag() {
    let method = |rule: &str| format!("impl Room {{ #[users({rule})] pub fn join(&mut self) {{}} }}");
    refuses("", &method("visitors = false"), "or `users(visitors)`");
    refuses("", &method("visitors, visitors"), "or `users(visitors)`");
}
