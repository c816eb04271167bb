//! Tests of the macros: golden files of the code that they write, and the messages for mistakes.
//!
//! `GRANARY_WRITE_GOLDEN=1 cargo test -p granary-sdk-macros` writes the files anew; read the difference.

mod handlers;
mod rows;
mod transactions;

use proc_macro2::TokenStream;

use crate::{delegate, error, expand};

fn tokens(source: &str) -> TokenStream {
    source.parse().expect("the test's source is Rust")
}

/// Compares what a macro writes with a golden file.
fn golden(name: &str, written: TokenStream) {
    let file = syn::parse2(written).expect("the macro wrote Rust");
    let written = prettyplease::unparse(&file);
    let golden = format!("{}/tests/golden/{name}.rs", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("GRANARY_WRITE_GOLDEN").is_some() {
        std::fs::write(&golden, &written).expect("the golden file can be written");
    }
    let expected = std::fs::read_to_string(&golden).unwrap_or_default();
    assert_eq!(written, expected, "{golden}");
}

/// The messages of the `compile_error!`s that a macro wrote.
fn mistakes(written: TokenStream) -> Vec<String> {
    let file: syn::File = syn::parse2(written).expect("mistakes leave Rust behind");
    let messages = file.items.into_iter().filter_map(|item| match item {
        syn::Item::Macro(item) => {
            assert!(
                item.mac
                    .path
                    .segments
                    .last()
                    .is_some_and(|last| last.ident == "compile_error")
            );
            let message: syn::LitStr = item.mac.parse_body().expect("a text");
            Some(message.value())
        }
        _ => None,
    });
    messages.collect()
}

/// The one message for a `#[grain]` block with this content.
fn refuses_item(item: &str, expect: &str) {
    refuses("", &format!("impl Counter {{ {item} }}"), expect);
}

fn refuses(options: &str, block: &str, expect: &str) {
    let found = mistakes(expand::grain(tokens(options), tokens(block)));
    assert_eq!(found, [expect], "{block}");
}

#[test]
fn golden_a_grain_expands() {
    let block = r#"
        /// One counter for each key.
        impl Counter {
            /// Adds `n` and returns the new value.
            pub fn add(&mut self, n: i64, note: Option<String>) -> i64 {
                self.value += n;
                self.value
            }

            #[read]
            pub fn get(&self) -> i64 {
                self.value
            }

            pub fn mirror(&mut self, ctx: &Context, to: String) -> Result<Self, CallError> {
                todo!()
            }

            fn helper(&self) {}
        }
    "#;
    golden("grain", expand::grain(TokenStream::new(), tokens(block)));
}

#[test]
fn golden_a_grain_with_every_option_expands() {
    let block = r#"
        impl Room {
            fn activate(ctx: &Context) -> Result<Self, RoomError> {
                Ok(Self)
            }

            #[check]
            fn is_sound(&self) -> Result<(), String> {
                Ok(())
            }

            #[cfg(feature = "chat")]
            pub fn say(&mut self) {}

            #[read(stale_ms = 100)]
            pub fn talkers(&self) -> u32 {
                0
            }
        }
    "#;
    let options = r#"name = "chat-room", durability = "volatile", placement = "balanced", version = 7"#;
    golden("options", expand::grain(tokens(options), tokens(block)));
}

#[test]
fn a_grain_without_state_says_so() {
    let written = expand::grain(tokens("stateless"), tokens("impl Room { pub fn say(&mut self) {} }"));
    assert!(written.to_string().contains("const STATELESS : bool = true ;"));
    for option in ["durability = \"relaxed\"", "placement = \"random\"", "version = 2"] {
        let name = option.split(' ').next().expect("a name");
        refuses(
            &format!("stateless, {option}"),
            "impl Room { pub fn say(&mut self) {} }",
            &format!("a `stateless` grain has no state, so it cannot use `{name}`"),
        );
    }
}

#[test]
fn golden_migrations_expand() {
    let block = "impl Room { pub fn say(&mut self) {} }";
    golden(
        "migrate",
        expand::grain(tokens("version = 2, migrate = Self::migrate"), tokens(block)),
    );
    golden(
        "migrate_each",
        expand::grain(
            tokens("version = 3, migrate(1 => from_v1, 2 => v2::Room::upgrade)"),
            tokens(block),
        ),
    );
}

#[test]
fn migrations_have_versions() {
    let form = "write `migrate = Self::migrate` for a function that takes an older state, or `migrate(1 => from_v1, 2 \
     => from_v2)` for one function per version";
    for wrong in [
        "migrate",
        "migrate = 1",
        "migrate()",
        "migrate(from_v1)",
        "migrate(1 = from_v1)",
        "migrate(1 => 2)",
    ] {
        refuses(&format!("version = 2, {wrong}"), "impl Counter {}", form);
    }
    refuses(
        "migrate = Self::migrate",
        "impl Counter {}",
        "`migrate` requires `version = N`, where N is greater than the versions being migrated",
    );
    refuses(
        "version = 2, migrate(1 => a, 2 => b)",
        "impl Counter {}",
        "the current state version is loaded directly and needs no migration",
    );
    refuses(
        "migrate(1 => a, 1 => b), version = 2",
        "impl Counter {}",
        "duplicate migration for this version",
    );
}

#[test]
fn golden_derives_expand() {
    let item = tokens(
        r#"
        /// A pair.
        #[serde(default)]
        pub struct Pair<'a, T: Copy = u8> {
            #[serde(rename = "l")]
            left: &'a str,
            #[other]
            right: T,
        }
    "#,
    );
    golden("serialize", delegate::derive(item.clone(), delegate::serialize));
    golden("deserialize", delegate::derive(item.clone(), delegate::deserialize));
    golden("json_schema", delegate::derive(item, delegate::json_schema));
}

#[test]
fn golden_a_grain_error_expands() {
    let item = r#"
        #[status(409)]
        pub enum BankError {
            /// The account holds
            /// less than that.
            ///
            /// More about it.
            InsufficientFunds { balance: u64 },
            #[status(400)]
            InvalidAmount,
            #[from]
            Call(CallError),
        }
    "#;
    golden("grain_error", error::derive(tokens(item)));
}

#[test]
fn a_read_method_cannot_change_the_state() {
    refuses_item(
        "#[read] pub fn get(&mut self) -> i64 { 0 }",
        "a `#[read]` method must take `&self`, because its changes would not be committed. Take `&self`, or \
         remove `#[read]`",
    );
}

#[test]
fn an_old_reply_has_a_known_age() {
    for (options, expect) in [
        ("stale = 5", "unknown option: expected `#[read(stale_ms = N)]`"),
        (
            "stale_ms = 5, stale_ms = 6",
            "unknown option: expected `#[read(stale_ms = N)]`",
        ),
        (
            "stale_ms = 0",
            "`stale_ms` must be 1 to 60000 milliseconds; use a plain `#[read]` to see every acknowledged write",
        ),
        (
            "stale_ms = 60_001",
            "`stale_ms` must be 1 to 60000 milliseconds; use a plain `#[read]` to see every acknowledged write",
        ),
    ] {
        refuses_item(&format!("#[read({options})] pub fn get(&self) {{}}"), expect);
    }
}

#[test]
fn read_belongs_on_methods() {
    let message = "`#[read]` must be on a `pub fn` that takes `&self`";
    refuses_item("#[read] fn get(&self) -> i64 { 0 }", message);
    refuses_item("#[read] pub fn get() -> i64 { 0 }", message);
    for conditional in [
        "#[cfg_attr(test, read)] pub fn get(&self) {}",
        "#[cfg_attr(feature = \"x\", inline, granary_sdk::read)] pub fn get(&self) {}",
        "#[cfg_attr(not(test), check)] fn get(&self) -> Result<(), String> { Ok(()) }",
    ] {
        refuses_item(
            conditional,
            "`#[read]`, `#[check]` and `#[internal]` cannot be conditional: write the method twice, each \
             with its own `#[cfg]`",
        );
    }
    let stray = mistakes(expand::stray_read(tokens("fn get() {}")));
    assert_eq!(stray, ["`#[read]` must be on a method inside a `#[grain]` block"]);
}

#[test]
fn arguments_travel() {
    refuses_item(
        "pub fn say(&mut self, text: &str) {}",
        "an argument must be owned, because it is serialized: use `String` instead of `&str`, `Vec<T>` instead \
         of `&[T]`",
    );
    refuses_item(
        "#[read] pub fn name(&self) -> &str { \"\" }",
        "a return value must be owned, because it is serialized: use `String` instead of `&str`, `Vec<T>` \
         instead of `&[T]`",
    );
    for borrowing in ["Option<&str>", "Vec<&str>", "(u8, &[u8])", "[&str; 2]", "Cow<'_, str>"] {
        refuses_item(
            &format!("pub fn say(&mut self, text: {borrowing}) {{}}"),
            "an argument must be owned, because it is serialized: use `String` instead of `&str`, `Vec<T>` instead \
             of `&[T]`",
        );
    }
    for unnamed in ["impl Into<String>", "Vec<impl Into<String>>", "Box<dyn Any>"] {
        refuses_item(
            &format!("pub fn say(&mut self, text: {unnamed}) {{}}"),
            "an argument must have a concrete type, because it is serialized: use `String` instead of `impl \
             Into<String>` or `Box<dyn Error>`, `Vec<T>` instead of an iterator",
        );
    }
    refuses_item(
        "pub fn say(&mut self) -> Result<i64, &str> { Ok(0) }",
        "a method's error cannot borrow, because it is serialized: use `String` or `&'static str`",
    );
    assert_eq!(
        mistakes(expand::grain(
            tokens(""),
            tokens("impl C { pub fn a(&self, t: Cow<'static, str>) -> Result<u8, &'static str> { Ok(0) } }")
        )),
        [""; 0]
    );
    refuses_item(
        "pub fn say(&mut self, (a, b): (i64, i64)) {}",
        "an argument must be a plain name, not a pattern: callers refer to it by name",
    );
    refuses_item(
        "pub fn say(&mut self, _: i64) {}",
        "an argument must be a plain name, not a pattern: callers refer to it by name",
    );
    let params: Vec<String> = (0..17).map(|n| format!("p{n}: i64")).collect();
    refuses_item(
        &format!("pub fn say(&mut self, {}) {{}}", params.join(", ")),
        "a method takes at most 16 arguments: put them into a struct",
    );
}

#[test]
fn arguments_hang_on_no_condition() {
    for conditional in ["#[cfg(test)] n: i64", "#[cfg_attr(test, cfg(test))] ctx: &Context"] {
        refuses_item(
            &format!("pub fn add(&mut self, {conditional}) {{}}"),
            "an argument cannot have `#[cfg]`: write the method twice, each with its own `#[cfg]`",
        );
    }
}

#[test]
fn two_arguments_with_one_name_for_callers_are_refused() {
    refuses_item(
        "pub fn add(&mut self, n: i64, _n: i64) {}",
        "duplicate argument name `n` (a leading `_` is ignored): rename one of them",
    );
}

#[test]
fn a_block_that_nobody_can_call_is_refused() {
    let message = "this grain has no callable methods: add a `pub fn` that takes `&self` or `&mut self`";
    refuses("", "impl Counter {}", message);
    refuses_item("fn add(&mut self) {} pub fn make() -> Self { Self }", message);
}

#[test]
fn a_receiver_may_be_written_out() {
    let block = "impl C { pub fn a(self: &mut Self) {} #[read] pub fn b(self: &Self) {} }";
    assert_eq!(mistakes(expand::grain(tokens(""), tokens(block))), [""; 0]);
    for receiver in ["self: Box<Self>", "self: Rc<Self>", "mut self"] {
        refuses_item(
            &format!("pub fn say({receiver}) {{}}"),
            "a grain method must take `&mut self` or, with `#[read]`, `&self`: the grain outlives the call",
        );
    }
    refuses_item(
        "#[read] pub fn get(self: &mut Self) {}",
        "a `#[read]` method must take `&self`, because its changes would not be committed. Take `&self`, or \
         remove `#[read]`",
    );
}

#[test]
fn a_mistake_in_one_method_leaves_a_grain_with_the_others() {
    let written = expand::grain(
        tokens(""),
        tokens("impl C { pub fn a(&mut self, t: &str) {} pub fn b(&mut self) {} }"),
    );
    let written = written.to_string();
    assert!(
        written.contains("Grain for C") && written.contains("pub fn b (& self ,)"),
        "{written}"
    );
}

#[test]
fn the_context_comes_first() {
    for context in ["Context", "&mut Context", "granary_sdk::Context"] {
        refuses_item(
            &format!("pub fn say(&mut self, ctx: {context}) {{}}"),
            "the context must be declared as `ctx: &Context`, directly after `self`",
        );
    }
    refuses_item(
        "pub fn say(&mut self, text: String, ctx: &Context) {}",
        "the context must appear only once, directly after `self`",
    );
}

#[test]
fn methods_are_plain_functions() {
    refuses_item(
        "pub async fn say(&mut self) {}",
        "a grain method cannot be `async` unless it is a task. Remove `async`, or write `#[task] pub async fn \
             name(task: Task<Self>, ...)`",
    );
    refuses_item(
        "pub fn say<T>(&mut self, value: T) {}",
        "a grain method cannot have type or lifetime parameters: its arguments are deserialized from JSON",
    );
    refuses_item(
        "pub unsafe fn say(&mut self) {}",
        "a grain method cannot be `unsafe`: any client can call it",
    );
    refuses_item(
        "pub fn say(self) {}",
        "a grain method must take `&mut self` or, with `#[read]`, `&self`: the grain outlives the call",
    );
    refuses_item(
        "pub fn say(&mut self) -> io::Result<i64> { Ok(0) }",
        "write both types of `Result<T, E>`: the error type is part of the method's schema",
    );
}

#[test]
fn activate_and_check_have_one_form() {
    let activate = "`activate` must be declared as `fn activate(ctx: &Context) -> Self`, or `-> Result<Self, E>`";
    refuses_item("fn activate() -> Self { Self }", activate);
    refuses_item("fn activate(ctx: &Context) {}", activate);
    let named = "impl C { fn activate(ctx: &Context) -> C { C } pub fn say(&mut self) {} }";
    assert_eq!(mistakes(expand::grain(tokens(""), tokens(named))), [""; 0]);
    let check = "`#[check]` requires the signature `fn(&self) -> Result<(), E>`";
    refuses_item("#[check] fn sound(&mut self) -> Result<(), String> { Ok(()) }", check);
    refuses_item("#[check] fn sound(&self) -> bool { true }", check);
    refuses_item(
        "#[check] fn a(&self) -> Result<(), String> { Ok(()) } #[check] fn b(&self) -> Result<(), String> { Ok(()) }",
        "a grain can have only one `#[check]` method",
    );
}

#[test]
fn a_grain_is_one_known_type() {
    refuses(
        "",
        "impl Clone for Counter {}",
        "`#[grain]` must be on an inherent `impl` block, not a trait implementation",
    );
    refuses(
        "",
        "impl<T> Counter<T> {}",
        "a grain type cannot have type parameters: a module exports one concrete type",
    );
    refuses(
        "",
        "impl other::Counter {}",
        "`#[grain]` must be in the module that defines the type: write `impl Counter`, without a path",
    );
    refuses(
        "",
        "struct Page;",
        "`#[grain]` must be on an `impl` block: `#[grain] impl Page { ... }`",
    );
}

#[test]
fn edition_3_changes_nothing_and_the_others_point_to_the_changelog() {
    let block = "impl Counter { pub fn add(&mut self) {} }";
    let expanded = |options| expand::grain(tokens(options), tokens(block)).to_string();
    assert_eq!(expanded("edition = 3"), expanded(""));
    let why = "editions were removed, and every method is now all or nothing: follow the steps for 0.6.0 in Granary's \
               CHANGELOG.md, and then remove this option";
    for options in ["edition = 1", "edition = 2", "edition = 4"] {
        refuses(options, block, why);
    }
}

#[test]
fn retry_for_needs_a_duration_and_a_state() {
    let block = "impl Counter { pub fn add(&mut self) {} }";
    refuses(
        r#"retry_for = "31d""#,
        block,
        r#"`retry_for` must be from "1s" to "30d", such as "90s", "10m", "24h" or "7d""#,
    );
    refuses(
        r#"retry_for = "1h", stateless"#,
        block,
        "a `stateless` grain receives no messages, so it cannot use `retry_for`",
    );
}

#[test]
fn options_are_known_and_right() {
    let unknown = "unknown `#[grain]` option: expected `name = \"...\"`, `durability = \"...\"`, `placement = \"...\"`, \
     `idempotency_window = \"...\"`, `retry_for = \"...\"`, `workflow`, `task_retention = \"...\"`, \
         `task_drain = \"...\"`, `delete_after = \"...\"`, `stateless`, `init = path`, `socket_state = Type`, `deny_drops`, `drops(...)`, `skip_save_check`, \
         `version = N` or `migrate = path`";
    refuses("colour = \"red\"", "impl Counter {}", unknown);
    refuses(
        "durability = \"eventual\"",
        "impl Counter {}",
        "durability must be \"committed\" (durable before the reply), \"relaxed\" (durable within 100 ms) or \
         \"volatile\" (memory only)",
    );
    refuses(
        "placement = \"nearest\"",
        "impl Counter {}",
        "placement must be \"primary\" (the first replica host), \"prefer-local\" (the host that receives the \
         first call), \"random\" or \"balanced\" (the less loaded of two hosts)",
    );
    let window = r#"the idempotency window must be from "1s" to "30d", such as "90s", "10m", "24h" or "7d""#;
    for wrong in ["600", "\"600\"", "\"0s\"", "\"31d\"", "\"1 hour\""] {
        refuses(&format!("idempotency_window = {wrong}"), "impl Counter {}", window);
    }
    let name = "a grain type name must start with a letter a-z, contain only a-z, digits and `-`, and be at most 63 \
     characters long";
    for wrong in ["", "Counter", "1st", "a_b", "-a", &"a".repeat(64)] {
        refuses(&format!("name = {wrong:?}"), "impl Counter {}", name);
    }
    refuses(
        "version = 4294967296",
        "impl Counter {}",
        "the state version must be an integer from 0 to 4294967295",
    );
    refuses(
        "version = 1, version = 2",
        "impl Counter {}",
        "duplicate option `version`",
    );
    refuses(
        "",
        "impl Zähler {}",
        "invalid grain type name `zähler`: a grain type name must start with a letter a-z, contain only a-z, \
         digits and `-`, and be at most 63 characters long. Set one with `#[grain(name = \"...\")]`",
    );
}

#[test]
fn all_mistakes_are_reported_at_once() {
    let block = "impl Counter { #[read] pub fn a(&mut self) {} pub fn b(&mut self, t: &str) {} }";
    let found = mistakes(expand::grain(TokenStream::new(), tokens(block)));
    assert_eq!(found.len(), 2, "{found:?}");
}

#[test]
fn errors_have_statuses_of_http() {
    for wrong in ["399", "600", "70000", "\"409\""] {
        let item = format!("enum E {{ #[status({wrong})] A }}");
        let found = mistakes(error::derive(tokens(&item)));
        assert_eq!(found, ["`#[status(N)]` requires an HTTP status from 400 to 599"]);
    }
}

#[test]
fn from_wraps_one_value() {
    let message = "`#[from]` requires a variant with exactly one value: `Call(CallError)`";
    for wrong in ["A", "A { inner: CallError }", "A(CallError, u8)"] {
        let item = format!("enum E {{ #[from] {wrong} }}");
        assert_eq!(mistakes(error::derive(tokens(&item))), [message]);
    }
    let both = mistakes(error::derive(tokens("enum E { #[from] #[status(409)] A(CallError) }")));
    assert_eq!(
        both,
        ["a `#[from]` variant cannot have a `#[status]`: it forwards the error it wraps"]
    );
}
