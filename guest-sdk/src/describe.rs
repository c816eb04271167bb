//! The description of a grain type: its options, methods, topics and JSON Schemas.
//!
//! [`#[grain]`](macro@crate::grain) generates it, and the host reads it when a module is uploaded. It is the source of
//! `granary describe`, the OpenAPI document and the compatibility check of a deploy. `docs/reference/describe.md`
//! specifies its JSON format.
//!
//! ```
//! # use granary_sdk::prelude::*;
//! # #[derive(Default, Serialize, Deserialize)]
//! # pub struct Counter { value: i64 }
//! # #[grain]
//! # impl Counter {
//! #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
//! # }
//! let description = Counter::describe();
//! assert_eq!(description.name, "counter");
//! assert_eq!(description.methods[0].name, "add");
//! assert_eq!(description.methods[0].params[0].name, "n");
//! ```
//!
//! The description must be deterministic. A hand-written `JsonSchema` implementation must not use the clock or random
//! numbers, which also rules out a `HashMap` with the default hasher.

use std::collections::BTreeMap;

use schemars::generate::{Contract, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::rows::description::RowDescription;
use crate::tasks::executor::TaskOptions;
use crate::{CalleeError, Durability, Grain, Placement};

/// Returns the UTF-8 JSON that the module of `G` reports to the host: its [`Description`], with
/// [`Grain::FORMER_NAMES`], [`Grain::RETRY_FOR`], its tasks, handlers, socket hooks and row.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # use granary_sdk::serde_json::{self, Value};
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Ledger;
/// #[grain(retry_for = "24h")]
/// impl Ledger {
///     pub fn book(&mut self) {}
/// }
///
/// let json: Value = serde_json::from_slice(&granary_sdk::describe::json::<Ledger>()).unwrap();
/// assert_eq!(json["retry_for"], "24h");
/// ```
///
/// # Panics
/// Never, because every part of a description can be represented in JSON.
pub fn json<G: Grain>() -> Vec<u8> {
    #[derive(Serialize)]
    struct Described {
        /// Always 3. A host takes a description without it for that of an earlier release.
        edition: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        retry_for: Option<&'static str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        socket_state: Option<Schema>,
        #[serde(skip_serializing_if = "Option::is_none")]
        row: Option<RowDescription>,
        #[serde(flatten)]
        description: Description,
    }

    let described = Described {
        edition: 3,
        retry_for: G::RETRY_FOR,
        socket_state: G::SOCKET_STATE.map(|schema| schema()),
        row: G::ROW.map(|row| row()),
        description: G::describe(),
    };
    let json = serde_json::to_vec(&described).expect("a description is made of texts and schemas only");
    if const {
        G::FORMER_NAMES.is_empty()
            && G::TASKS.is_none()
            && G::HANDLERS.is_empty()
            && G::SOCKET_HOOKS.is_empty()
            && G::TRANSACTION_MARKS.is_empty()
    } {
        return json;
    }
    extended(
        &json,
        G::FORMER_NAMES,
        G::TASKS,
        G::HANDLERS,
        G::SOCKET_HOOKS,
        G::TRANSACTION_MARKS,
    )
    .expect("a description is a JSON object with methods")
}

/// Adds former names, tasks, handlers, socket hooks and transaction marks to a description.
fn extended(
    json: &[u8],
    names: &[(&str, &str)],
    tasks: Option<TaskOptions>,
    handlers: &[&str],
    socket_hooks: &[(&str, &str)],
    transaction_marks: &[(&str, &str)],
) -> serde_json::Result<Vec<u8>> {
    // Raw values keep the schemas exactly as they are.
    type Object = BTreeMap<String, Box<RawValue>>;
    let mut description: Object = serde_json::from_slice(json)?;
    let mut methods: Vec<Object> = serde_json::from_str(description["methods"].get())?;
    for method in &mut methods {
        let name: String = serde_json::from_str(method["name"].get())?;
        let own = names.iter().filter(|(_, current)| *current == name);
        let former: Vec<&str> = own.map(|(former, _)| *former).collect();
        if !former.is_empty() {
            method.insert("formerly".to_owned(), to_raw_value(&former)?);
        }
        if let Some((hook, _)) = socket_hooks.iter().find(|(_, own)| *own == name) {
            method.insert("socket".to_owned(), to_raw_value(hook)?);
        }
        if let Some((mark, _)) = transaction_marks.iter().find(|(_, own)| *own == name) {
            method.insert((*mark).to_owned(), to_raw_value(&true)?);
        }
        if let Some((_, group, limit)) = tasks.iter().flat_map(|it| it.groups).find(|(own, ..)| *own == name) {
            method.insert("group".to_owned(), to_raw_value(group)?);
            method.insert("limit".to_owned(), to_raw_value(limit)?);
        }
        for (field, names) in tasks
            .iter()
            .flat_map(|it| [("task", it.methods), ("signal", it.signals)])
            .chain([("http", handlers)])
        {
            if names.contains(&name.as_str()) {
                method.insert(field.to_owned(), to_raw_value(&true)?);
            }
        }
    }
    description.insert("methods".to_owned(), to_raw_value(&methods)?);
    // Tasks that are all under a false `#[cfg]` leave a type without any, for which the host refuses these fields.
    if let Some(tasks) = tasks.filter(|tasks| !tasks.methods.is_empty()) {
        if tasks.workflow {
            description.insert("workflow".to_owned(), to_raw_value(&true)?);
        }
        for (field, time) in [
            ("task_retention", tasks.retention),
            ("task_drain", tasks.drain),
            ("delete_after", tasks.delete_after),
        ] {
            if let Some(time) = time {
                description.insert(field.to_owned(), to_raw_value(time)?);
            }
        }
    }
    serde_json::to_vec(&description)
}

/// The description of a grain type, as returned by [`Grain::describe`].
#[derive(Debug, Clone, Serialize)]
pub struct Description {
    /// The grain type's name.
    pub name: &'static str,
    /// The doc comment of the `#[grain]` block, or else of the type.
    pub doc: &'static str,
    /// When a turn's changes become durable, relative to its reply.
    pub durability: Durability,
    /// Which host activates a grain of this type.
    pub placement: Placement,
    /// How long replies are cached for retries: `#[grain(idempotency_window = "24h")]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_window: Option<&'static str>,
    /// Whether grains have no state: `#[grain(stateless)]`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
    /// Whether the type accepts states that fail the round-trip check: `#[grain(skip_save_check)]`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_save_check: bool,
    /// The state version.
    pub version: u32,
    /// The methods, in source order.
    pub methods: Vec<Method>,
    /// The topics that grains publish to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<Topic>,
}

/// A named stream of a grain's events: `#[topic("messages")]`.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Topic {
    /// The topic's name.
    pub name: &'static str,
    /// The schema of an event.
    pub event: Schema,
    /// Which end users may subscribe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<UserRule>,
}

/// The conditions of [`#[users(...)]`](macro@crate::users). Without any, every signed-in user is admitted.
#[derive(Debug, Clone, Copy, Serialize)]
#[non_exhaustive]
pub struct UserRule {
    /// The claim that the grain's key must equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'static str>,
    /// The read method that must return `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook: Option<&'static str>,
    /// Whether [visitors](crate::access::User::is_visitor) count as users.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub visitors: bool,
}

/// Whether a method may change the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The method commits nothing: `#[read]`.
    Read,
    /// The method's changes are committed.
    Write,
}

/// One method of a grain type.
#[derive(Debug, Clone, Serialize)]
pub struct Method {
    /// The method's name.
    pub name: &'static str,
    /// The method's doc comment.
    pub doc: &'static str,
    /// Whether the method may change the state.
    pub kind: Kind,
    /// The maximum age of a cached reply, in milliseconds: `#[read(stale_ms = 100)]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_ms: Option<u32>,
    /// `Some("internal")` if only grains and schedules may call the method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visibility: Option<&'static str>,
    /// Which end users may call the method: `#[users]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<UserRule>,
    /// `Some("join")` for `#[on_join]`, `Some("leave")` for `#[on_leave]`, and `Some("disconnect")` for `#[on_disconnect]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub presence: Option<&'static str>,
    /// The method's parameters, in order.
    pub params: Vec<Param>,
    /// The schema of the method's result.
    pub result: Schema,
    /// The schema of the method's application error, if it has one.
    pub error: Option<Schema>,
}

/// One parameter of a method.
#[derive(Debug, Clone, Serialize)]
pub struct Param {
    /// The parameter's name.
    pub name: &'static str,
    /// The schema of the argument.
    pub schema: Schema,
    /// Whether callers must pass the argument. False for an `Option`, which defaults to `None`.
    pub required: bool,
}

impl Description {
    /// A description of `G` without methods. `impl_doc` is the doc comment of the `#[grain]` block and wins over
    /// `type_doc`.
    #[doc(hidden)]
    pub fn new<G: Grain>(impl_doc: &'static str, type_doc: &'static str) -> Self {
        Self {
            name: G::NAME,
            doc: if impl_doc.is_empty() { type_doc } else { impl_doc },
            durability: G::DURABILITY,
            placement: G::PLACEMENT,
            idempotency_window: G::IDEMPOTENCY_WINDOW,
            stateless: G::STATELESS,
            skip_save_check: G::SKIP_SAVE_CHECK,
            version: G::VERSION,
            methods: Vec::new(),
            topics: Vec::new(),
        }
    }
}

#[doc(hidden)]
impl Method {
    pub fn new(name: &'static str, doc: &'static str, kind: Kind, result: Schema) -> Self {
        Self {
            name,
            doc,
            kind,
            stale_ms: None,
            visibility: None,
            users: None,
            presence: None,
            params: Vec::new(),
            result,
            error: None,
        }
    }

    pub fn read(name: &'static str, doc: &'static str, result: Schema) -> Self {
        Self::new(name, doc, Kind::Read, result)
    }

    pub fn write(name: &'static str, doc: &'static str, result: Schema) -> Self {
        Self::new(name, doc, Kind::Write, result)
    }

    pub fn stale_ms(mut self, ms: u32) -> Self {
        self.stale_ms = Some(ms);
        self
    }

    pub fn presence(mut self, presence: &'static str) -> Self {
        self.presence = Some(presence);
        self
    }

    pub fn internal(mut self) -> Self {
        self.visibility = Some("internal");
        self
    }

    pub fn users(mut self, key: Option<&'static str>, hook: Option<&'static str>) -> Self {
        self.users = Some(UserRule {
            key,
            hook,
            visitors: false,
        });
        self
    }

    pub fn visitors(mut self) -> Self {
        self.users = self.users.map(|rule| UserRule { visitors: true, ..rule });
        self
    }

    pub fn param(mut self, name: &'static str, schema: Schema, required: bool) -> Self {
        self.params.push(Param { name, schema, required });
        self
    }

    pub fn error<E: CalleeError>(mut self) -> Self {
        self.error = E::schema();
        self
    }
}

#[doc(hidden)]
impl Topic {
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            event: true.into(),
            users: None,
        }
    }

    pub fn event(mut self, schema: Schema) -> Self {
        self.event = schema;
        self
    }

    pub fn users(mut self, key: Option<&'static str>, hook: Option<&'static str>) -> Self {
        self.users = Some(UserRule {
            key,
            hook,
            visitors: false,
        });
        self
    }

    pub fn visitors(mut self) -> Self {
        self.users = self.users.map(|rule| UserRule { visitors: true, ..rule });
        self
    }
}

/// The schema of a value that a grain writes.
pub(crate) fn written<T: JsonSchema>() -> Schema {
    schema::<T>(Contract::Serialize)
}

/// The schema of a socket's state. It is that of reading, so that a new field with a default counts as optional.
#[doc(hidden)]
pub fn socket_state<T: JsonSchema>() -> Schema {
    schema::<T>(Contract::Deserialize)
}

/// Makes a schema that stands alone: subschemas are written in place, and a recursive type keeps its `$defs`. Only a
/// type with a name of its own has a title.
pub(crate) fn schema<T: JsonSchema>(contract: Contract) -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.contract = contract;
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    if T::inline_schema() {
        schema.remove("title");
    }
    schema
}
