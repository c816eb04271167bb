//! The compiler's errors for mistakes in a grain's source: one for each, in words for people. The compiler is run on
//! each source.

mod compiler;
mod message;
mod pages;

use compiler::errors;

/// A whole module whose grain has this among its functions, and somebody who calls the grain.
fn module(functions: &str) -> String {
    module_with("", functions)
}

fn module_with(items: &str, functions: &str) -> String {
    format!(
        "use granary_sdk::prelude::*;
        {items}
        #[derive(Default, Serialize, Deserialize)]
        pub struct Cart {{ n: i64 }}
        #[grain]
        impl Cart {{
            {functions}
            pub fn count(&mut self) -> i64 {{ self.n }}
        }}
        granary_sdk::export!(Cart);
        pub fn ask(ctx: &Context) -> Result<i64, CallError> {{ ctx.grain::<Cart>(\"a\").count() }}"
    )
}

#[track_caller]
fn one(source: &str, expect: &str) {
    let errors = errors(source);
    assert!(errors.len() == 1 && errors[0].contains(expect), "{source}\n{errors:#?}");
}

#[test]
fn a_grain_without_a_mistake_compiles() {
    let functions = "
        pub fn into(&mut self, n: i64) -> i64 { n }
        pub fn try_into(&mut self) -> Result<i64, String> { Ok(self.n) }
        pub fn from(&mut self, n: Maybe) -> Option<i64> { n }
        pub fn clone(self: &mut Self) {}";
    let items = "
        type Maybe = Option<i64>;
        pub fn convert(ctx: &Context) -> Result<i64, CallError> {
            ctx.grain::<Cart>(\"a\").clone()?;
            let [a] = ctx.all([ctx.prepare::<Cart>(\"b\").into(5)]);
            Ok(a? + ctx.grain::<Cart>(\"a\").into(5)? + ctx.grain::<Cart>(\"a\").try_into()?)
        }";
    assert_eq!(errors(&module_with(items, functions)), [""; 0]);
}

#[test]
fn a_mistake_in_a_signature_is_the_only_error() {
    for (function, expect) in [
        (
            "#[users(hook = count)] pub fn a(&self) {}",
            "the hook must be a method of this grain",
        ),
        (
            "#[users(role = \"x\")] pub fn a(&self) {}",
            "expected `users`, `users(key",
        ),
        ("#[users] #[internal] pub fn a(&self) {}", "cannot be open to users"),
        ("pub fn say(&mut self, text: &str) {}", "an argument must be owned"),
        (
            "pub fn say(&mut self, text: Option<&str>) {}",
            "an argument must be owned",
        ),
        ("pub fn say(&mut self, text: Vec<&str>) {}", "an argument must be owned"),
        (
            "#[read] pub fn name(&self) -> &str { \"\" }",
            "a return value must be owned",
        ),
        ("pub async fn say(&mut self) {}", "cannot be `async`"),
        (
            "pub fn say<'a>(&mut self, text: &'a str) {}",
            "cannot have type or lifetime parameters",
        ),
        ("pub fn say(&mut self, ctx: Context) {}", "`ctx: &Context`"),
        ("pub fn say(&mut self, ctx: &mut Context) {}", "`ctx: &Context`"),
        ("pub fn say(self) {}", "`&mut self`"),
        ("#[read] pub fn say(&mut self) {}", "`#[read]` method must take `&self`"),
        (
            "pub fn say(&mut self, n: i64, _n: i64) {}",
            "duplicate argument name `n`",
        ),
        (
            "fn activate() -> Self { Cart { n: 1 } }",
            "`fn activate(ctx: &Context) -> Self`",
        ),
    ] {
        one(&module(function), expect);
    }
}

#[test]
fn a_mistake_with_a_task_is_the_only_error() {
    const TASK: &str = "#[task] pub async fn run(task: Task<Self>) {}";
    let source = |options: &str, functions: &str| {
        module_with("use granary_sdk::tasks::Task;", functions).replace("#[grain]", &format!("#[grain({options})]"))
    };
    assert_eq!(errors(&source("workflow", TASK)), [""; 0]);
    for (functions, expect) in [
        ("pub async fn run(task: Task<Self>) {}", "write `#[task]"),
        ("#[task] pub async fn run(&mut self) {}", "cannot take `self`"),
        ("#[task] pub fn run(task: Task<Self>) {}", "must be declared as"),
        ("#[task] async fn run(task: Task<Self>) {}", "must be declared as"),
        ("#[task] pub async fn run(n: u8) {}", "must be declared as"),
        (
            "#[task] pub async fn run(task: Task<Self>, ctx: &Context) {}",
            "takes no context",
        ),
        (
            "#[task] pub async fn run(task: Task<Self>, text: &str) {}",
            "must be owned",
        ),
        (&format!("#[read] {TASK}"), "cannot be a `#[read]`"),
        (&format!("#[signal] {TASK}"), "both a task and a signal"),
        ("#[signal] pub fn go(&mut self) {}", "requires a `#[task]` method"),
        ("#[signal] fn go(&mut self) {}", "must be on a `pub fn`"),
    ] {
        one(&source("", functions), expect);
    }
    for (options, functions, expect) in [
        ("stateless", TASK, "`stateless` grain cannot have tasks"),
        ("durability = \"volatile\"", TASK, "volatile grain cannot have tasks"),
        ("task_drain = \"0s\"", TASK, "`task_drain` must be from"),
        ("workflow", "", "`workflow` requires a `#[task]` method"),
    ] {
        one(&source(options, functions), expect);
    }
}

#[test]
fn a_mistake_in_the_options_is_the_only_error() {
    let source = module("").replace("#[grain]", "#[grain(durability = \"eventual\")]");
    one(&source, "durability must be");
}

#[test]
fn a_second_block_of_a_type_is_one_error() {
    let second = "#[grain] impl Cart { pub fn add(&mut self, n: i64) -> i64 { n } }";
    // Which of the two a caller means can't be known, either.
    let source = module_with(second, "").replace("ctx.grain::<Cart>(\"a\").count()", "Ok(0)");
    one(
        &source,
        "conflicting implementations of trait `granary_sdk::Grain` for type `Cart`",
    );
}

#[test]
fn a_type_that_can_not_be_sent_is_one_error_where_it_stands() {
    for derived in [
        "",
        "#[derive(Serialize, Deserialize)]",
        "#[derive(Deserialize, JsonSchema)]",
        "#[derive(Serialize, JsonSchema)]",
    ] {
        type_is_refused(&format!("{derived} pub struct Item {{ n: i64 }}"));
    }
}

#[track_caller]
fn type_is_refused(item: &str) {
    let expect = "`Item` cannot be an argument or return type of a grain method";
    one(&module_with(item, "pub fn put(&mut self, item: Item) {}"), expect);
    one(
        &module_with(item, "pub fn take(&mut self) -> Item { Item { n: 1 } }"),
        expect,
    );
    one(
        &module_with(
            item,
            "pub fn take(&mut self) -> Result<Item, String> { Ok(Item { n: 1 }) }",
        ),
        expect,
    );
}

#[test]
fn a_result_under_another_name_is_refused() {
    let alias = "type Res<T> = Result<T, String>;";
    one(
        &module_with(alias, "pub fn take(&mut self) -> Res<i64> { Err(\"no\".to_owned()) }"),
        "write `Result<T, E>` instead of a type alias",
    );
}

#[test]
fn a_block_that_nobody_can_call_is_one_error() {
    let source = module("").replace("pub fn count", "fn count").replace(".count()", "");
    let source = source.replace(
        "pub fn ask(ctx: &Context) -> Result<i64, CallError> { ctx.grain::<Cart>(\"a\") }",
        "",
    );
    one(&source, "this grain has no callable methods");
}

#[test]
fn a_state_that_can_not_be_saved_is_one_error() {
    for derived in ["Default", "Default, Serialize", "Default, Deserialize"] {
        let source = module("").replace("Default, Serialize, Deserialize", derived);
        one(&source, "`Cart` must be serializable to be a grain's state");
    }
}

#[test]
fn an_error_that_is_none_of_a_grain_is_one_error() {
    for error in ["Full", "std::io::Error", "()"] {
        one(
            &module_with(
                "#[derive(Debug, Serialize, Deserialize, JsonSchema)] pub enum Full { Full }",
                &format!("pub fn take(&mut self) -> Result<i64, {error}> {{ Ok(1) }}"),
            ),
            "is not a valid grain error type",
        );
    }
}

#[test]
fn a_mark_may_have_its_whole_name_and_no_condition() {
    let read = "#[granary_sdk::read] pub fn get(&self) -> i64 { self.n }";
    assert_eq!(errors(&module(read)), [""; 0]);
    one(
        &module("#[cfg_attr(all(), read)] pub fn get(&self) -> i64 { self.n }"),
        "cannot be conditional",
    );
}

#[test]
fn an_argument_has_no_condition() {
    one(
        &module("pub fn add(&mut self, #[cfg(all())] n: i64) {}"),
        "an argument cannot have `#[cfg]`",
    );
}

/// A `macro_rules!` hands on its types as groups that nobody sees.
#[test]
fn a_grain_may_be_written_by_a_macro() {
    let source = "
        use granary_sdk::prelude::*;
        macro_rules! shelf {
            ($grain:ty, $context:ty, $value:ty, $result:ty) => {
                #[grain]
                impl $grain {
                    fn activate(ctx: $context) -> Self { Self { n: ctx.key().len() as i64 } }
                    pub fn put(&mut self, ctx: $context, n: $value) -> $result { Ok(n + self.n) }
                }
                granary_sdk::export!($grain);
            };
        }
        #[derive(Serialize, Deserialize)]
        pub struct Shelf { n: i64 }
        shelf!(Shelf, &Context, i64, Result<i64, String>);
        pub fn ask(ctx: &Context) -> Result<i64, CallError> { Ok(ctx.grain::<Shelf>(\"a\").put(5)?) }";
    assert_eq!(errors(source), [""; 0]);
}

#[test]
fn a_type_may_be_named_like_a_keyword() {
    let source = module("pub fn copy(&mut self) -> Option<Self> { None }");
    let source = source
        .replace("Cart", "r#Cart")
        .replace("Deserialize)]", "Deserialize, JsonSchema)]");
    assert_eq!(errors(&source), [""; 0]);
}
