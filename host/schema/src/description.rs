//! A module's own description: methods, docs, JSON Schemas. Read once at upload, then used to check every call.
//!
//! The document's format is in `docs/reference/describe.md`.

mod atomicity;
mod bounds;
mod earlier;
mod format;
mod handlers;
mod meaning;
mod presence;
mod rows;
mod sockets;
pub mod spelling;
mod tasks;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Durability};
use granary_core::fingerprint::fingerprint;
use granary_core::message::Principal;
use granary_core::placement::Policy;
use granary_core::reply_table::Window;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::atomicity::Atomicity;
pub use self::earlier::{RULES_CHANGE, Rules, rules_change};
pub use self::meaning::is_decimal;
pub use self::presence::Presence;
pub use self::rows::{IndexRule, IndexSpec, RowContract, RowSpec};
pub use self::sockets::SocketHook;
pub use self::tasks::TaskOptions;
pub use self::users::{Action, Topic, UserRule};

/// A grain type's description.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    /// The type's name as the guest gives it; a deploy may choose another.
    pub name: String,
    /// Documentation for people.
    #[serde(default)]
    pub doc: String,
    /// The rules that the module was built for.
    #[serde(default, rename = "edition")]
    pub rules: Rules,
    /// How long a message, schedule or callback is retried after a transient failure, such as `24h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_for: Option<String>,
    /// How sure a reply is: `committed`, `relaxed` or `volatile`.
    pub durability: String,
    /// How long replies are stored for retries, such as `1h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_window: Option<String>,
    /// On which of the hosts that hold its replicas a grain is activated: `primary`, `prefer-local`, `random` or
    /// `balanced`.
    #[serde(default = "usual_placement")]
    pub placement: String,
    /// Whether grains have no state: each call has an instance of its own, on the host where it comes in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
    /// Whether an upgrade to this module accepts a state that fails the old module's round-trip check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_save_check: bool,
    /// Whether each grain exists for one task, and is deleted when its result expires.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub workflow: bool,
    /// How long a task's result is kept, such as `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_retention: Option<String>,
    /// How long new tasks wait for an upgrade that others hold back, such as `2m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_drain: Option<String>,
    /// How long after its end a workflow is deleted; never by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_after: Option<String>,
    /// JSON Schema of a WebSocket's state. Without it, that is always `null`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub socket_state: Option<Value>,
    /// The row and its indexes. See `docs/reference/rows.md`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row: Option<RowSpec>,
    /// Whether the code uses blobs. If it does not say, its imports decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blobs: Option<bool>,
    /// The version of the state's shape, for upgrades.
    #[serde(default = "first_version")]
    pub version: u32,
    /// The methods in the guest's order.
    pub methods: Vec<Method>,
    /// The topics that grains publish to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<Topic>,
}

/// One method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Method {
    /// The name: the last part of a call's path.
    pub name: String,
    /// Earlier names, under which the method can still be called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub formerly: Vec<String>,
    /// Documentation for people.
    #[serde(default)]
    pub doc: String,
    /// Whether the method's turns commit.
    pub kind: MethodKind,
    /// Whether calling the method starts a task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub task: bool,
    /// The group in which the task needs a place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// How many places that has in each grain; 1 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// Whether the method sends a signal to a task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signal: bool,
    /// Whether the method is an HTTP handler. See `docs/reference/handler-protocol.md`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub http: bool,
    /// Whether each of the method's calls commits alone, and its error undoes nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub non_atomic: bool,
    /// Whether the method also holds the grains that it reads.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub serializable: bool,
    /// Who may call the method.
    #[serde(default, skip_serializing_if = "Visibility::is_public")]
    pub visibility: Visibility,
    /// Which end users may call the method; none if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<UserRule>,
    /// Set if the method runs when a user comes or goes, or a connection ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presence: Option<Presence>,
    /// Set if the method runs for the events of the grain's WebSockets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub socket: Option<SocketHook>,
    /// How old a read's reply may be, in milliseconds. Without it, a reply tells of all that was acknowledged before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_ms: Option<u32>,
    /// The parameters in order.
    #[serde(default)]
    pub params: Vec<Param>,
    /// JSON Schema of the value.
    #[serde(default)]
    pub result: Value,
    /// JSON Schema of the guest's own error, if there is one.
    #[serde(default)]
    pub error: Option<Value>,
}

impl Method {
    /// The current name, and then the former ones.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        [&self.name].into_iter().chain(&self.formerly)
    }
}

/// Whether a method's turns commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MethodKind {
    /// `#[read]`: commits nothing, may be called by GET.
    Read,
    /// Commits what it changes.
    Write,
}

/// Who may call a method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Visibility {
    /// Everybody with the right to call the type.
    #[default]
    Public,
    /// Only grains, schedules and callbacks.
    Internal,
}

impl Visibility {
    /// Whether clients may call the method.
    pub fn is_public(&self) -> bool {
        *self == Visibility::Public
    }

    /// Refuses a caller that may not call `method`.
    pub fn admit(self, method: &str, principal: Principal) -> Result<(), CallFailure> {
        if self.is_public() || principal != Principal::Client {
            return Ok(());
        }
        let detail = format!("`{method}` is an internal method: only grains and schedules can call it");
        Err(CallFailure::before(Code::InternalMethod, detail))
    }
}

/// One parameter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Param {
    /// The name: the key in a body that is an object, and in a query.
    pub name: String,
    /// JSON Schema.
    #[serde(default)]
    pub schema: Value,
    /// Whether the argument must be given; otherwise it is null when absent.
    #[serde(default = "yes")]
    pub required: bool,
}

fn usual_placement() -> String {
    Policy::default().as_str().to_owned()
}

fn first_version() -> u32 {
    1
}

fn is_first(version: &u32) -> bool {
    *version == 1
}

fn yes() -> bool {
    true
}

/// A description that has been checked, with its methods by name.
#[derive(Clone, Debug)]
pub struct Contract {
    /// The description.
    pub description: Description,
    /// How sure a reply is.
    pub durability: Durability,
    /// How long replies are stored for retries.
    pub window: Window,
    /// How long a delivery is retried after a transient failure.
    pub retry_for: Window,
    /// Where grains are activated.
    pub placement: Policy,
    /// Set if the type has tasks.
    pub tasks: Option<TaskOptions>,
    /// Set if the type has a row.
    pub row: Option<RowContract>,
    /// Whether the type has an HTTP handler or a hook for sockets.
    pub serves_http: bool,
    by_name: BTreeMap<Arc<str>, usize>,
    /// For each method, which parameters have lists that are sets.
    sets: Vec<Vec<bool>>,
    /// For each method, whether a parameter has floats.
    floats: Vec<bool>,
    /// The methods that have a decimal in a parameter.
    decimals: BTreeSet<String>,
}

impl Contract {
    /// Reads and checks the document of a module that is deployed now. The error says what would have been right.
    pub fn read_new(document: &[u8]) -> Result<Contract, String> {
        Contract::checked(format::read(document)?)
    }

    /// Reads a guest's document, also one that was deployed when less was checked, and checks its bounds.
    pub fn read(document: &[u8]) -> Result<Contract, String> {
        let description: Description = serde_json::from_slice(document)
            .map_err(|error| format!("`describe` returned an invalid document: {error}"))?;
        Contract::checked(description)
    }

    fn checked(description: Description) -> Result<Contract, String> {
        bounds::check(&description)?;
        earlier::check(&description)?;
        atomicity::check(&description)?;
        users::check(&description)?;
        presence::check(&description)?;
        handlers::check(&description)?;
        sockets::check(&description)?;
        Contract::of(description)
    }

    /// A contract from a document whose bounds were checked.
    pub fn of(description: Description) -> Result<Contract, String> {
        let durability = Durability::from_word(&description.durability).ok_or_else(|| {
            format!(
                "invalid durability `{}`: expected committed, relaxed or volatile",
                description.durability
            )
        })?;
        let placement = Policy::from_word(&description.placement).ok_or_else(|| {
            format!(
                "invalid placement `{}`: expected primary, prefer-local, random or balanced",
                description.placement
            )
        })?;
        let window = duration("idempotency_window", &description.idempotency_window)?.unwrap_or_default();
        let retry_for = duration("retry_for", &description.retry_for)?.unwrap_or(Window::HOUR);
        let by_name = index_by_name(&description.methods)?;
        let has_sets = |param: &Param| mentions(&param.schema, meaning::is_set);
        let takes = |method: &Method, has| method.params.iter().any(|param| mentions(&param.schema, has));
        let has_floats = |method: &Method| takes(method, meaning::is_float);
        let with_decimals = description
            .methods
            .iter()
            .filter(|method| takes(method, meaning::is_quotable));
        let methods = description.methods.iter();
        let sets = methods
            .map(|method| method.params.iter().map(has_sets).collect())
            .collect();
        Ok(Contract {
            tasks: tasks::options(&description)?,
            row: rows::contract(&description)?,
            serves_http: description.methods.iter().any(|it| it.http || it.socket.is_some()),
            sets,
            floats: description.methods.iter().map(has_floats).collect(),
            decimals: with_decimals.map(|method| method.name.clone()).collect(),
            window,
            retry_for,
            description,
            durability,
            placement,
            by_name,
        })
    }

    /// The rules that the module was built for.
    pub fn rules(&self) -> Rules {
        self.description.rules
    }

    /// Whether a method has a former name.
    fn has_former_names(&self) -> bool {
        self.by_name.len() > self.description.methods.len()
    }

    /// The name under which the guest knows a method.
    pub fn current_name<'a>(&'a self, name: &'a str) -> &'a str {
        let renamed = self.has_former_names().then(|| self.method(name)).flatten();
        renamed.map_or(name, |(_, method)| &method.name)
    }

    /// Finds the method that another revision calls `name` and describes as `other`. That revision may be the newer one,
    /// so its former names count too.
    pub fn counterpart(&self, name: &str, other: &Method) -> Option<(&Arc<str>, &Method)> {
        self.method(name)
            .or_else(|| other.names().find_map(|name| self.method(name)))
    }

    /// Finds a method by its current or a former name. Returns that name, too, for callers to keep. A call keeps the
    /// name that its caller used, so that a retry has the same fingerprint after a rename.
    pub fn method(&self, name: &str) -> Option<(&Arc<str>, &Method)> {
        self.by_name
            .get_key_value(name)
            .map(|(name, &index)| (name, &self.description.methods[index]))
    }

    /// The hash of a call that all releases since 8bdc53f agree on. See also [`Contract::exact_fingerprint`].
    pub fn fingerprint(&self, method: &str, args: &[u8]) -> [u8; 16] {
        let sets = self.by_name.get(method).map(|&index| &self.sets[index][..]);
        fingerprint(method, args, sets.unwrap_or_default())
    }

    /// The arguments as the guest must get them, if that is not as they came.
    pub fn exact_args(&self, method: &str, args: &[u8]) -> Option<Vec<u8>> {
        let (_, described) = self.method(self.decimals.get(self.current_name(method))?)?;
        meaning::quote_decimals(&described.params, args)
    }

    /// A hash that is equal only for calls whose arguments mean the same; `None` if [`Contract::fingerprint`] is one
    /// already, because the method takes neither sets nor floats.
    pub fn exact_fingerprint(&self, method: &str, args: &[u8]) -> Option<[u8; 16]> {
        let index = *self.by_name.get(method)?;
        let (params, sets) = (&self.description.methods[index].params, &self.sets[index]);
        (self.floats[index] || sets.contains(&true))
            .then(|| fingerprint(method, &meaning::rewrite(params, sets, args), sets))
    }
}

fn index_by_name(methods: &[Method]) -> Result<BTreeMap<Arc<str>, usize>, String> {
    let mut by_name = BTreeMap::new();
    for (index, method) in methods.iter().enumerate() {
        if by_name.insert(method.name.as_str().into(), index).is_some() {
            return Err(format!("`describe` lists the method `{}` twice", method.name));
        }
    }
    for (index, method) in methods.iter().enumerate() {
        for former in &method.formerly {
            if let Some(other) = by_name.insert(former.as_str().into(), index) {
                let (name, other) = (&method.name, &methods[other].name);
                return Err(format!(
                    "`{name}` has the former name `{former}`, which already names `{other}`"
                ));
            }
        }
    }
    Ok(by_name)
}

fn duration(field: &str, text: &Option<String>) -> Result<Option<Window>, String> {
    let invalid = |text| format!("invalid {field} `{text:.60}`: expected 1s to 30d, such as 90s, 10m, 24h or 7d");
    let parse = |text| Window::from_text(text).ok_or_else(|| invalid(text));
    text.as_deref().map(parse).transpose()
}

/// Whether any part of a schema has a property.
fn mentions(schema: &Value, has: fn(&Value) -> bool) -> bool {
    match schema {
        Value::Object(words) => has(schema) || words.values().any(|part| mentions(part, has)),
        Value::Array(schemas) => schemas.iter().any(|part| mentions(part, has)),
        _ => false,
    }
}
