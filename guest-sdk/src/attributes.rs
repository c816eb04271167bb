//! The reference entries of the attributes that `#[grain]` interprets.
//!
//! `#[grain]` removes these attributes from its block, so they never resolve to a macro. Only rustdoc compiles this
//! module: it gives each attribute a page and doctests, and adds no name that could collide with one in a guest.

pub(crate) mod transactions;

/// Opens a method to end users. Without it, a user's call fails with `forbidden`.
///
/// | Rule | Admits |
/// |---|---|
/// | `#[users]` | Every signed-in user, on every key |
/// | `#[users(key = "sub")]` | Users whose claim of this name equals the grain's key, or is an array that contains it |
/// | `#[users(hook = NAME)]` | Users for whom the method `NAME` returns `true` |
/// | `#[users(key = "org", hook = NAME)]` | Users who meet both conditions |
/// | `#[users(visitors)]` | Also [visitors](crate::access::User::is_visitor), who must meet any `key` and `hook` too |
///
/// ```
/// use granary_sdk::access::User;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Inbox {
///     mail: Vec<String>,
/// }
///
/// #[grain]
/// impl Inbox {
///     /// Only the owner may read an inbox.
///     #[read]
///     #[users(key = "sub")]
///     pub fn list(&self) -> Vec<String> {
///         self.mail.clone()
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Inbox>();
/// let alice = host.user(User::new("alice"));
/// assert!(alice.grain::<Inbox>("alice").list().is_ok());
/// assert_eq!(alice.grain::<Inbox>("bob").list().unwrap_err().code(), "forbidden");
/// ```
///
/// A hook is a `#[read]` method of the same grain that returns `bool` or `Result<bool, E>`. To decide per method or
/// topic, it can take an [`Action`](crate::access::Action). It runs as a separate turn before the call, so another call
/// can run in between. The [`access`](crate::access) module has an example.
///
/// The rules do not apply to services or to other grains, so validate any key that a user supplies before you call that
/// grain. A write method without `key` or `hook` lets any user create any number of grains.
///
#[doc(inline)]
pub use granary_sdk_macros::users;

/// Restricts a method to grains and schedules.
///
/// Clients get 403 `internal_method`, and the OpenAPI document omits the method. Use it for every method that trusts
/// its arguments because another grain sent them. Any deployed type can call it; check
/// [`Context::caller`](crate::Context::caller) to be stricter. It cannot be combined with
/// [`#[users]`](macro@crate::users).
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Account {
///     balance: u64,
/// }
///
/// #[grain]
/// impl Account {
///     /// Credits an amount that another account has already withdrawn.
///     #[internal]
///     pub fn receive(&mut self, amount: u64) {
///         self.balance += amount;
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Account>();
/// let forged = host.grain::<Account>("bob").receive(100);
/// assert_eq!(forged.unwrap_err().code(), "internal_method");
/// ```
///
#[doc(inline)]
pub use granary_sdk_macros::internal;

/// Declares a topic: a named stream of a grain's events, to which clients can subscribe.
///
/// Put one attribute per topic on the `impl` block, below `#[grain]`. Methods publish to it with
/// [`Context::publish`](crate::Context::publish) or [`Context::publish_ephemeral`](crate::Context::publish_ephemeral).
///
/// | Argument | Meaning |
/// |---|---|
/// | `"messages"` | The topic's name: 1 to 128 bytes of letters, digits, `_`, `-` and `.` |
/// | `event = Type` | Optional. The type whose schema describes the events |
/// | `users`, `users(...)` | Optional. Lets end users subscribe, with the rules of [`#[users]`](macro@crate::users) |
///
/// ```
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Room {
///     messages: Vec<String>,
/// }
///
/// #[grain]
/// #[topic("messages", event = String, users)]
/// impl Room {
///     pub fn say(&mut self, ctx: &Context, text: String) -> Result<(), EffectError> {
///         ctx.publish("messages", &text)?;
///         self.messages.push(text);
///         Ok(())
///     }
///
///     /// Returns the messages so far, and the cursor from which to subscribe to later ones.
///     #[read]
///     pub fn history(&self, ctx: &Context) -> (Vec<String>, String) {
///         (self.messages.clone(), ctx.cursor("messages"))
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Room>();
/// host.grain::<Room>("lobby").say("hello".into()).unwrap();
/// assert_eq!(host.take_events::<Room, String>("lobby", "messages"), ["hello"]);
/// ```
///
/// A topic retains only its latest events, so it is no substitute for state.
///
#[doc(inline)]
pub use granary_sdk_macros::topic;

/// Marks the method that runs when an end user opens their first live read or subscription to the grain.
///
/// Its only argument is the user's `sub` claim. The method is [internal](macro@crate::internal) and runs as a message
/// from the grain to itself. A user's joins and [leaves](macro@crate::on_leave) alternate, and several connections of
/// one user count as one. A type can have one such method.
///
/// ```
/// use std::collections::BTreeSet;
///
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Room {
///     online: BTreeSet<String>,
/// }
///
/// #[grain]
/// impl Room {
///     #[on_join]
///     pub fn joined(&mut self, user: String) {
///         self.online.insert(user);
///     }
///
///     #[on_leave]
///     pub fn left(&mut self, user: String) {
///         self.online.remove(&user);
///     }
///
///     #[read]
///     #[users]
///     pub fn online(&self) -> usize {
///         self.online.len()
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Room>();
/// host.join::<Room>("lobby", "alice");
/// assert_eq!(host.grain::<Room>("lobby").online(), Ok(1));
/// host.leave::<Room>("lobby", "alice");
/// assert_eq!(host.grain::<Room>("lobby").online(), Ok(0));
/// ```
///
#[doc(inline)]
pub use granary_sdk_macros::on_join;

/// Marks the method that runs when an end user's last live read or subscription to the grain has ended.
///
/// It runs 2 s later, so that reloading a page does not count as leaving. See [`#[on_join]`](macro@crate::on_join) for
/// the signature and an example.
///
#[doc(inline)]
pub use granary_sdk_macros::on_leave;

/// Marks the method that runs when a [connection](crate::Context::connection) that has called the grain has ended.
///
/// Its only argument is the connection's ID. It runs once, 2 s after the client has gone, and also if the client's host has
/// crashed. The method is [internal](macro@crate::internal) and runs as a message from the grain to itself. A type
/// can have one such method, unless it is stateless or volatile.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use granary_sdk::access::User;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Canvas {
///     cursors: BTreeMap<String, (f32, f32)>,
/// }
///
/// #[grain]
/// impl Canvas {
///     #[users]
///     pub fn point(&mut self, ctx: &Context, x: f32, y: f32) -> usize {
///         self.cursors.extend(ctx.connection().map(|id| (id, (x, y))));
///         self.cursors.len()
///     }
///
///     #[on_disconnect]
///     pub fn closed(&mut self, connection: String) {
///         self.cursors.remove(&connection);
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Canvas>();
/// let [first, second] = ["tab-1", "tab-2"].map(|id| host.connection(User::new("alice"), id));
/// assert_eq!(first.grain::<Canvas>("a").point(0.0, 0.0), Ok(1));
/// assert_eq!(second.grain::<Canvas>("a").point(1.0, 1.0), Ok(2));
/// host.disconnect::<Canvas>("a", "tab-1");
/// assert_eq!(second.grain::<Canvas>("a").point(2.0, 2.0), Ok(1));
/// ```
///
#[doc(inline)]
pub use granary_sdk_macros::on_disconnect;

/// Lists the names that a method had in earlier revisions.
///
/// Calls, messages and schedules that use a former name run this method, so renaming it breaks neither
/// clients nor pending work. Keep the attribute until none of them is left. A former name cannot be the name of a
/// current method, or belong to two methods.
///
/// ```
/// use std::time::Duration;
///
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Job {
///     done: u32,
/// }
///
/// #[grain]
/// impl Job {
///     pub fn start(&mut self, ctx: &Context) -> Result<(), EffectError> {
///         ctx.schedule::<Self>("end").after(Duration::from_secs(60)).complete()
///     }
///
///     #[formerly("finish")]
///     pub fn complete(&mut self) {
///         self.done += 1;
///     }
/// }
///
/// assert_eq!(Job::FORMER_NAMES, [("finish", "complete")]);
/// ```
///
#[doc(inline)]
pub use granary_sdk_macros::formerly;

/// Marks the function that validates a state loaded from another revision.
///
/// It takes only `&self` and returns `Result<(), E>`. If it fails, the grain stays on its old revision. A type can have
/// one such function, and it is not part of the grain's API.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Debug, Default, Serialize, Deserialize)]
/// pub struct Account {
///     balance: i64,
/// }
///
/// #[grain]
/// impl Account {
///     #[check]
///     fn is_covered(&self) -> Result<(), &'static str> {
///         if self.balance < 0 { Err("the account is overdrawn") } else { Ok(()) }
///     }
///
///     #[read]
///     pub fn balance(&self) -> i64 {
///         self.balance
///     }
/// }
///
/// let loaded = granary_sdk::testing::load::<Account>(1, r#"{"balance": -5}"#);
/// assert_eq!(loaded.unwrap_err().message, "the account is overdrawn");
/// ```
///
#[doc(inline)]
pub use granary_sdk_macros::check;

/// Makes an `async fn` a [durable task](crate::tasks).
///
/// The method takes `task: Task<Self>` instead of `self` and the context. Its other arguments, its result and its
/// error are those of any method, and it can be [`#[users]`](macro@crate::users) or
/// [`#[internal]`](macro@crate::internal). The type must be neither volatile nor stateless.
///
/// ```
/// use std::time::Duration;
///
/// use granary_sdk::prelude::*;
/// use granary_sdk::tasks::{Task, WaitError};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Trial {
///     is_active: bool,
/// }
///
/// #[grain]
/// impl Trial {
///     #[task]
///     pub async fn run(task: Task<Self>, days: u64) -> Result<(), WaitError> {
///         task.with(|trial| trial.is_active = true);
///         let slept = task.sleep(Duration::from_secs(days * 86_400)).await;
///         task.with(|trial| trial.is_active = false);
///         slept
///     }
/// }
/// # let host = granary_sdk::testing::Host::new().with::<Trial>();
/// # let task = host.start(host.prepare::<Trial>("alice").run(14)).unwrap();
/// # host.advance(Duration::from_secs(14 * 86_400));
/// # assert_eq!(task.result(), Some(Ok(())));
/// ```
///
/// An ordinary turn cannot wait for a task, so the client of [`Context::grain`](crate::Context::grain) lacks the
/// method. Start it with [`Context::send`](crate::Context::send) or a schedule, or await it in another task.
///
#[doc(inline)]
pub use granary_sdk_macros::task;

/// Marks a method that passes a value to a task, which awaits it with [`Task::signal`](crate::tasks::Task::signal).
///
/// The method runs as an ordinary turn. Unless it returns an error, the host queues its result, or its first argument
/// if it returns `()`.
///
/// ```
/// use granary_sdk::prelude::*;
/// use granary_sdk::tasks::{Task, WaitError};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Review;
///
/// #[grain]
/// impl Review {
///     #[task]
///     pub async fn request(task: Task<Self>) -> Result<u8, WaitError> {
///         task.signal("rate").await
///     }
///
///     #[signal]
///     pub fn rate(&mut self, stars: u8) -> Result<u8, &'static str> {
///         (1..=5).contains(&stars).then_some(stars).ok_or("expected 1 to 5 stars")
///     }
/// }
/// # let host = granary_sdk::testing::Host::new().with::<Review>();
/// # let task = host.start(host.prepare::<Review>("r1").request()).unwrap();
/// # assert!(host.grain::<Review>("r1").rate(9).is_err());
/// # host.grain::<Review>("r1").rate(4).unwrap();
/// # assert_eq!(task.result(), Some(Ok(4)));
/// ```
///
/// If the method has a parameter `task: Option<String>`, a caller can pass the ID of the task that gets the signal.
/// Otherwise it goes to the oldest task that waits for it, or else to the grain's only unfinished task. If there is no
/// such task, the call fails and the method does not run.
///
#[doc(inline)]
pub use granary_sdk_macros::signal;

/// Makes a method an HTTP handler, which takes a request and returns a response. It requires the feature `http`, whose
/// module `handlers` has the types.
///
/// ```
/// # #[cfg(feature = "http")]
/// # mod example {
/// use granary_sdk::handlers::{Request, Response};
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Page {
///     visits: u64,
/// }
///
/// #[grain]
/// impl Page {
///     #[http]
///     pub fn visit(&mut self, _request: Request) -> Response<String> {
///         self.visits += 1;
///         Response::new(format!("{} visits", self.visits))
///     }
/// }
/// # }
/// ```
///
/// A handler can also be a [`#[read]`](macro@crate::read) or a [`#[task]`](macro@crate::task). It gets no requests until an
/// operator runs `granary mount`, and then gets anybody's, unless it has [`#[users]`](macro@crate::users). Typed clients
/// do not have it.
#[doc(inline)]
pub use granary_sdk_macros::http;

/// Marks the method that runs for each message on one of the grain's WebSockets. It requires the feature `http`, whose
/// module `sockets` has the types and a complete example.
///
/// ```
/// # #[cfg(feature = "http")]
/// # mod example {
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
/// use granary_sdk::sockets::{Close, Message, Socket};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Echo;
///
/// #[grain]
/// impl Echo {
///     #[on_message]
///     fn heard(&mut self, ctx: &Context, socket: Socket, message: Message) -> Result<(), EffectError> {
///         socket.send(ctx, message)
///     }
///
///     #[on_close]
///     fn closed(&mut self, socket: Socket, close: Close) {
///         log::info!("{} has closed with {}", socket.id(), close.code);
///     }
/// }
/// # }
/// ```
///
/// | The method | The turn | The socket |
/// |---|---|---|
/// | Returns | Committed | Stays open |
/// | Returns an application error | Committed | Closes with 1008 and the error's message |
/// | Passes on a failed call or effect | Committed | Closes with 1011 |
/// | Panics | Rolled back | Closes with 1011 |
///
/// Every error rolls the turn back, and closes the socket with 1011.
///
/// Its [caller](crate::Context::caller) is that of the request which opened the socket. A type can have one such
/// method; without it, a message closes its socket with 1003. The method need not be `pub`, and typed clients do not
/// have it.
///
#[doc(inline)]
pub use granary_sdk_macros::on_message;

/// Marks the method that runs once for each accepted WebSocket when it has closed, whichever side closed it, and also
/// if its host has died.
///
/// The socket is no longer open, but has its state until the method returns. See
/// [`#[on_message]`](macro@crate::on_message) for the signature and an example.
///
#[doc(inline)]
pub use granary_sdk_macros::on_close;

/// Marks the method that returns a grain's [row](crate::rows), and declares indexes over it.
///
/// ```
/// use granary_sdk::access::User;
/// use granary_sdk::prelude::*;
/// use granary_sdk::serde_json::{Value, json};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Ticket {
///     summary: Option<Summary>,
///     comments: Vec<String>,
/// }
///
/// #[derive(Clone, Serialize, Deserialize, JsonSchema)]
/// pub struct Summary {
///     number: u32,
///     owner: String,
///     tags: Vec<String>,
/// }
///
/// #[grain]
/// impl Ticket {
///     #[row(
///         unique(by_number(number)),
///         index(by_tag(tags)),
///         index(by_owner(owner, number), users(owner = "sub", fields(number))),
///     )]
///     pub fn row(&self) -> Option<Summary> {
///         self.summary.clone()
///     }
///
///     pub fn open(&mut self, number: u32, owner: String, tags: Vec<String>) {
///         self.summary = Some(Summary { number, owner, tags });
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Ticket>();
/// host.grain::<Ticket>("t-17").open(17, "ann".into(), vec!["printer".into()])?;
///
/// let ann = host.user(User::new("ann"));
/// let own = ann.find::<Ticket>().by_owner().equals("ann").decode::<Value>().all()?;
/// assert_eq!(own[0].row, json!({"number": 17}));
/// # Ok::<(), CallError>(())
/// ```
///
/// The method is a [read](macro@crate::read) without arguments that returns a struct, or an `Option` of one: a grain
/// that returns `None` has no row. The host calls it at the end of every turn that commits, so it must be quick, and
/// cannot call other grains or have effects. If it fails, or its row has more than 16 KiB of JSON, the turn is rolled
/// back with `bad_row`. It requires a type that is neither stateless nor volatile.
///
/// | Option | Declares |
/// |---|---|
/// | `index(NAME(FIELD, ...))` | An index over one to eight fields. One of them can be a list, whose elements are indexed |
/// | `unique(NAME(FIELD, ...))` | An index in which no two grains have the same values, unless one of them is `None` |
///
/// A type has at most 16 indexes. Their fields are booleans, numbers, decimals, times, strings or enums without data,
/// or `Option`s or lists of those.
///
/// A `FIELD` is the Rust name of a field, and clients see the name that `#[serde(rename)]` or `rename_all` gives it.
/// Write the JSON name as a string, as in `by_city("cityName")`, for a field that is flattened, or that is renamed in a
/// struct which does not use the prelude's `Serialize` derive. A name that the row's schema lacks fails the deploy, and
/// panics in the test host.
///
/// `users(...)` after an index's fields opens it to end users:
///
/// | Option | Meaning |
/// |---|---|
/// | `FIELD = "CLAIM"` | A lookup must have this field equal to the user's claim, or to an element of it. For the index's first fields. **Without one, every signed-in user sees every row** |
/// | `fields(FIELD, ...)` | The fields that users see. Required, and must include the index's other fields, which its order reveals |
/// | `visitors` | [Visitors](crate::access::User::is_visitor) count as users |
///
#[doc(inline)]
pub use granary_sdk_macros::row;
