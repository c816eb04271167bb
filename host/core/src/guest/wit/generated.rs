//! `cargo run -p bindings` writes this file from `wit/`.

/// Runs the tasks that are suspended in a guest's memory. See docs/reference/task-protocol.md.
///
/// The host calls `handler.call` with the method name `#task`. The guest gets its work from `take-step`, does it, calls
/// `end-step` and returns `null`. Each of the two traps in any other call, or if it is repeated.
pub mod tasks {
    /// The first step of a task.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Start {
        /// The task's method.
        pub method: String,
        /// Its arguments, as a JSON array by position.
        pub args: String,
    }

    /// The error of a task or of a wait.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct TaskError {
        /// An error code of the HTTP API. An error that a task passes on keeps its code.
        pub code: String,
        /// Human-readable message.
        pub message: String,
        /// For `guest_error`: the application error as JSON.
        pub error: Option<String>,
        /// The HTTP status of a response with `error`.
        pub status: Option<u32>,
    }

    /// How a task or a wait has ended.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "kebab-case", tag = "kind", content = "value")]
    pub enum Outcome {
        /// With this JSON.
        Value(String),
        /// With an error.
        Error(TaskError),
    }

    /// A wait that has ended.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct EndedWait {
        /// The wait's number.
        pub number: u64,
        /// Its result.
        pub outcome: Outcome,
    }

    /// A step of one task, or a poll if there is no `task`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Step {
        /// The IDs of all tasks that have started in this memory and not ended. The guest first forgets all others,
        /// without running any of their code.
        pub live: Vec<String>,
        /// The ID of the task to run, 16 hexadecimal digits.
        pub task: Option<String>,
        /// Present if that task starts. It is then not in `live`.
        pub start: Option<Start>,
        /// Up to 256 of that task's waits that have ended, oldest first.
        pub results: Vec<EndedWait>,
        /// Whether that task has been asked to cancel.
        pub is_cancelled: bool,
        /// Whether the guest has to deliver that cancellation before it runs any other code of the task.
        pub cancels_first: bool,
        /// The IDs of killed tasks whose destructors the guest may run now. The host sends this once after a kill, in a
        /// poll that is a turn of its own and may have a step's effects.
        pub killed: Vec<String>,
    }

    /// A task's call of a grain.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct TaskCall {
        /// The callee's grain type.
        pub grain_type: String,
        /// The callee's key.
        pub key: String,
        /// The name of the method.
        pub method: String,
        /// The arguments as a JSON array.
        pub args: String,
    }

    /// A task's HTTP request.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct TaskRequest {
        /// The JSON that `http.fetch` takes as its `request`.
        pub head: String,
        /// The body.
        #[serde(with = "crate::guest::binary")]
        pub body: Vec<u8>,
    }

    /// What a task waits for.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "kebab-case", tag = "kind", content = "value")]
    pub enum WaitKind {
        /// A Unix time in milliseconds. The value is `null`.
        Sleep(u64),
        /// The next signal of this name. Signals and the waits for them are paired in order.
        Signal(String),
        /// A condition, which the guest evaluates itself. It withdraws the wait when that holds.
        Condition,
        /// The result of a method, or the outcome of the task that it starts.
        Call(TaskCall),
        /// A response. The value is `{"Ok": ...}` or `{"Err": ...}`, as for a callback.
        Fetch(TaskRequest),
        /// The next part of a response, by the number in `more` of the previous one.
        Body(u64),
        /// The `POST` to this path, which `urls.create` has returned in the same step.
        Url(String),
        /// That the host has taken this part of a handler's response, which is JSON, and wants the next.
        Respond(String),
    }

    /// A wait that a step has begun.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Wait {
        /// The guest numbers each task's waits from 1, and never reuses a number.
        pub number: u64,
        /// What it is for.
        pub kind: WaitKind,
        /// For `sleep`, `signal` and `condition`: the JSON array of arguments with which the task's method starts again
        /// after an upgrade.
        pub restart: Option<String>,
        /// Whether cancellation must leave the wait alone. The host then does not cancel the task that a call has
        /// started, and goes on repeating a call or request. Otherwise one that is between two attempts fails with
        /// `cancelled`.
        pub is_shielded: bool,
        /// For `call` and `fetch`: for how many milliseconds the host repeats it after a failure.
        pub retry_for: Option<u64>,
    }

    /// What a step or a poll has done.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Report {
        /// The other live tasks that this turn has woken. The guest repeats an ID until its task has run.
        pub ready: Vec<String>,
        /// Those with a condition that holds now. The host runs the oldest, whose step may make the others false.
        pub satisfied: Vec<String>,
        /// Whether a condition of the task has ended in this step.
        pub has_passed_condition: bool,
        /// The new waits that are still pending.
        pub waits: Vec<Wait>,
        /// The numbers of earlier waits that the task has given up, or that the guest has ended by itself. A result that
        /// is not listed here is consumed.
        pub withdrawn: Vec<u64>,
        /// Present if the task has ended. That ends all its waits, but the host still makes its calls and requests.
        pub outcome: Option<Outcome>,
    }
}

/// Cancels the tasks of any grain.
pub mod cancellation {
    /// The host's side of this interface.
    pub trait Host {
        /// Asks a task to cancel, or the grain's workflow if there is no `task`. Like a message, the request commits with this
        /// turn and follows its earlier ones. It does nothing to a task that has ended, and becomes a dead letter if the
        /// grain has no such task.
        fn cancel(&self, grain_type: String, key: String, task: Option<String>) -> crate::guest::Answering<'_, ()>;
    }

    /// [`Host::cancel`].
    pub const CANCEL: crate::guest::Function<dyn super::Functions, (String, String, Option<String>), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "cancellation", function: "cancel", waits: true },
        run: |host, (grain_type, key, task)| Host::cancel(host, grain_type, key, task),
    };
}

/// The single-use URLs of tasks.
pub mod urls {
    /// The host's side of this interface.
    pub trait Host {
        /// Returns a new path that begins with `/v1/resume/`. It works only in a step, which must begin a `url` wait for it.
        fn create(&self) -> Result<String, crate::guest::GuestCallError>;
    }

    /// [`Host::create`].
    pub const CREATE: crate::guest::Function<dyn super::Functions, (), String> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "urls", function: "create", waits: false },
        run: |host, ()| Box::pin(std::future::ready(Host::create(host))),
    };
}

/// Lookups and counts in indexes, and claims of unique values. All wait for other hosts and fail like calls. See
/// docs/reference/rows.md.
pub mod rows {
    /// The order of a page's rows.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Order {
        /// Lowest values first.
        Asc,
        /// Highest values first.
        Desc,
    }

    /// Selects rows. Values, bounds and the prefix are JSON, so that numbers keep their digits. A bound of `null` is none.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Lookup {
        /// The name of the index.
        pub index: String,
        /// Values for the first fields of the index.
        pub equals: Vec<String>,
        /// The next field starts with this text.
        pub prefix: Option<String>,
        /// The next field is above this value.
        pub gt: Option<String>,
        /// The next field is at least this value.
        pub gte: Option<String>,
        /// The next field is below this value.
        pub lt: Option<String>,
        /// The next field is at most this value.
        pub lte: Option<String>,
        /// The order of the rows.
        pub order: Order,
        /// Rows per page, from 1 to 1,000. The default is 100.
        pub limit: Option<u64>,
        /// Continues after the page that returned it.
        pub cursor: Option<String>,
        /// Returns a page that may lack rows, instead of failing with `incomplete`.
        pub partial: bool,
    }

    /// A grain that a lookup has found.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Found {
        /// The grain's key.
        pub key: String,
        /// Its row as JSON.
        pub row: String,
    }

    /// Why a page is not complete.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Missing {
        /// A word such as `hosts` or `building`.
        pub reason: String,
        /// Human-readable explanation.
        pub detail: String,
        /// Up to ten of the grains concerned.
        pub keys: Vec<String>,
    }

    /// The result of a lookup.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Page {
        /// The rows. There may be few or none even if there is a cursor.
        pub rows: Vec<Found>,
        /// Absent on the last page.
        pub cursor: Option<String>,
        /// Empty if the page is complete.
        pub missing: Vec<Missing>,
    }

    /// The result of a count.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Tally {
        /// The number of grains with a row in the range, up to the limit.
        pub count: u32,
        /// Whether there are more than that.
        pub more: bool,
        /// Empty if the count is complete.
        pub missing: Vec<Missing>,
    }

    /// The host's side of this interface.
    pub trait Host {
        /// Looks rows of any type up. The page has the committed row of the calling grain, not the one that its turn will
        /// leave.
        fn find(&self, grain_type: String, lookup: Lookup) -> crate::guest::Answering<'_, Page>;

        /// Reserves values until the turn ends, or fails with `duplicate`. The grain keeps them if its row has them then.
        /// `grain-type` must be its own, and `values` has JSON for each field of the unique `index`. It needs a turn that
        /// commits. Without it, the host claims new values after the method has returned.
        fn claim(&self, grain_type: String, index: String, values: Vec<String>) -> crate::guest::Answering<'_, ()>;

        /// Counts the grains that a lookup finds, up to its `limit`, which may be 10,000 and is that by default. It takes no
        /// cursor.
        fn count(&self, grain_type: String, lookup: Lookup) -> crate::guest::Answering<'_, Tally>;
    }

    /// [`Host::find`].
    pub const FIND: crate::guest::Function<dyn super::Functions, (String, Lookup), Page> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "rows", function: "find", waits: true },
        run: |host, (grain_type, lookup)| Host::find(host, grain_type, lookup),
    };

    /// [`Host::claim`].
    pub const CLAIM: crate::guest::Function<dyn super::Functions, (String, String, Vec<String>), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "rows", function: "claim", waits: true },
        run: |host, (grain_type, index, values)| Host::claim(host, grain_type, index, values),
    };

    /// [`Host::count`].
    pub const COUNT: crate::guest::Function<dyn super::Functions, (String, Lookup), Tally> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "rows", function: "count", waits: true },
        run: |host, (grain_type, lookup)| Host::count(host, grain_type, lookup),
    };
}

/// The WebSockets of a type that has an HTTP handler, a socket hook or a task. See
/// docs/reference/handler-protocol.md.
///
/// Changes are effects: they commit with the turn, and are refused wherever those of `effects` are. A failure changes
/// nothing.
pub mod sockets {
    /// The content of a message.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "kebab-case", tag = "kind", content = "value")]
    pub enum Payload {
        /// A text frame.
        Text(String),
        /// A binary frame.
        #[serde(with = "crate::guest::binary")]
        Binary(Vec<u8>),
    }

    /// A message and its recipients. Sockets that are not open are skipped.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Message {
        /// Its content.
        pub payload: Payload,
        /// The IDs of the recipients. Without it, all open sockets get the message.
        pub to: Option<Vec<String>>,
        /// The IDs of sockets to leave out.
        pub except: Vec<String>,
    }

    /// A socket that the grain has accepted.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Socket {
        /// Its state as JSON.
        pub state: String,
        /// The subject of the user or visitor who has connected.
        pub user: Option<String>,
        /// False from its closing until its close hook has run.
        pub is_open: bool,
    }

    /// The host's side of this interface.
    pub trait Host {
        /// Accepts the `offer` of a handshake and returns the socket's ID. `state` is JSON, and must be `null` unless the
        /// description has `socket_state`. Fails with `quota` if the grain has too many sockets.
        fn accept(&self, offer: String, state: String) -> Result<String, crate::guest::GuestCallError>;

        /// Sends a message once this turn is durable.
        fn send(&self, message: Message) -> Result<(), crate::guest::GuestCallError>;

        /// Closes a socket. `code` is from 1000 to 1003, 1007 to 1014 or 3000 to 4999, and `reason` has up to 123 bytes. If
        /// the socket is not open, nothing happens and those two are not checked.
        fn close(&self, id: String, code: u16, reason: String) -> Result<(), crate::guest::GuestCallError>;

        /// Replaces a socket's state, which is as for `accept`. Fails with `not_found` if the socket is gone.
        fn set_state(&self, id: String, state: String) -> Result<(), crate::guest::GuestCallError>;

        /// Returns a socket, unless it is gone.
        fn get(&self, id: String) -> Result<Option<Socket>, crate::guest::GuestCallError>;

        /// Returns the IDs of the open sockets.
        fn list_open(&self) -> Result<Vec<String>, crate::guest::GuestCallError>;
    }

    /// [`Host::accept`].
    pub const ACCEPT: crate::guest::Function<dyn super::Functions, (String, String), String> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "accept", waits: false },
        run: |host, (offer, state)| Box::pin(std::future::ready(Host::accept(host, offer, state))),
    };

    /// [`Host::send`].
    pub const SEND: crate::guest::Function<dyn super::Functions, (Message,), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "send", waits: false },
        run: |host, (message,)| Box::pin(std::future::ready(Host::send(host, message))),
    };

    /// [`Host::close`].
    pub const CLOSE: crate::guest::Function<dyn super::Functions, (String, u16, String), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "close", waits: false },
        run: |host, (id, code, reason)| Box::pin(std::future::ready(Host::close(host, id, code, reason))),
    };

    /// [`Host::set_state`].
    pub const SET_STATE: crate::guest::Function<dyn super::Functions, (String, String), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "set-state", waits: false },
        run: |host, (id, state)| Box::pin(std::future::ready(Host::set_state(host, id, state))),
    };

    /// [`Host::get`].
    pub const GET: crate::guest::Function<dyn super::Functions, (String,), Option<Socket>> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "get", waits: false },
        run: |host, (id,)| Box::pin(std::future::ready(Host::get(host, id))),
    };

    /// [`Host::list_open`].
    pub const LIST_OPEN: crate::guest::Function<dyn super::Functions, (), Vec<String>> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "sockets", function: "list-open", waits: false },
        run: |host, ()| Box::pin(std::future::ready(Host::list_open(host))),
    };
}

/// Records the deliveries of webhooks, so that each takes effect once. The functions are effects, and need a type that
/// has an HTTP handler, a socket hook or a task. See docs/reference/handler-protocol.md.
pub mod webhooks {
    /// What the grain knows of a delivery.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Progress {
        /// Nothing, so the guest must process it and then call `end`.
        Unseen,
        /// A task is processing it.
        Running,
        /// It has been processed.
        Done,
    }

    /// The host's side of this interface.
    pub trait Host {
        /// Begins a delivery unless it is known, and remembers it for `keep-ms`, which is at most 90 days. Fails with `quota`
        /// if the grain remembers too many.
        fn begin(&self, id: String, keep_ms: u64) -> Result<Progress, crate::guest::GuestCallError>;

        /// Ends a delivery. Unless it `is-done`, the grain forgets it, so that its sender can repeat it.
        fn end(&self, id: String, keep_ms: u64, is_done: bool) -> Result<(), crate::guest::GuestCallError>;
    }

    /// [`Host::begin`].
    pub const BEGIN: crate::guest::Function<dyn super::Functions, (String, u64), Progress> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "webhooks", function: "begin", waits: false },
        run: |host, (id, keep_ms)| Box::pin(std::future::ready(Host::begin(host, id, keep_ms))),
    };

    /// [`Host::end`].
    pub const END: crate::guest::Function<dyn super::Functions, (String, u64, bool), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "webhooks", function: "end", waits: false },
        run: |host, (id, keep_ms, is_done)| Box::pin(std::future::ready(Host::end(host, id, keep_ms, is_done))),
    };
}

/// The tokens of an application's own users. Neither function is an effect, so both act even if the turn fails
/// afterwards. Both fail with `forbidden` unless the type's configuration allows them. See docs/reference/access.md.
pub mod tokens {
    /// What a token says.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Grant {
        /// The user's ID.
        pub subject: String,
        /// Further claims, as a JSON object.
        pub claims: String,
        /// How long it is valid: at most 400 days.
        pub lifetime_ms: u64,
    }

    /// The tokens to revoke.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Revocation {
        /// The user's ID.
        pub subject: String,
        /// The claim `sid` of one session. Without it, all of the user's sessions end.
        pub session: Option<String>,
        /// The longest for which one of those tokens is valid. The default is 400 days.
        pub lifetime_ms: Option<u64>,
    }

    /// The host's side of this interface.
    pub trait Host {
        /// Returns a signed token.
        fn issue(&self, grant: Grant) -> Result<String, crate::guest::GuestCallError>;

        /// Returns once the revocation is durable. It is refused in a read.
        fn revoke(&self, revocation: Revocation) -> crate::guest::Answering<'_, ()>;
    }

    /// [`Host::issue`].
    pub const ISSUE: crate::guest::Function<dyn super::Functions, (Grant,), String> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "tokens", function: "issue", waits: false },
        run: |host, (grant,)| Box::pin(std::future::ready(Host::issue(host, grant))),
    };

    /// [`Host::revoke`].
    pub const REVOKE: crate::guest::Function<dyn super::Functions, (Revocation,), ()> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "tokens", function: "revoke", waits: true },
        run: |host, (revocation,)| Host::revoke(host, revocation),
    };
}

/// A grain's files. Changes are effects: they commit with the turn, which sees its own. See docs/reference/blobs.md.
///
/// Names that begin with `.log/` belong to the SDKs' logs. `entries` and `delete-all` skip them, unless the prefix names
/// one log, as in `.log/ID/`.
pub mod blobs {
    /// A blob without its contents.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Info {
        /// 1 to 256 bytes without control characters.
        pub name: String,
        /// In bytes.
        pub size: u64,
        /// The BLAKE3 hash of the contents, in hexadecimal.
        pub hash: String,
        /// The media type.
        pub content_type: String,
    }

    /// What an upload URL accepts.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct Upload {
        /// The name that the blob gets.
        pub name: String,
        /// The largest size. It counts for the quota until the upload has ended.
        pub max_bytes: u64,
        /// The atomic method that the host calls when the file has arrived, as the caller of this turn. Its argument is
        /// `{"name", "size", "hash", "type"}`. The blob exists only if that call commits.
        pub method: String,
        /// The media type. Without it, the uploader's `content-type` is used.
        pub content_type: Option<String>,
        /// How long the URL waits for its upload to begin: 15 minutes by default, and at most a day.
        pub expires_in_ms: Option<u64>,
    }

    /// The host's side of this interface.
    pub trait Host {
        /// Creates or replaces a blob. Fails with `too_large` beyond 4 MiB per turn, with `quota`, or with `overloaded`
        /// while too much waits for the store. An empty `content-type` stands for `application/octet-stream`.
        fn put(&self, name: String, contents: Vec<u8>, content_type: String) -> Result<Info, crate::guest::GuestCallError>;

        /// Reads up to `length` bytes from `offset` on, or the rest. Fails with `too_large` if that is more than 4 MiB.
        fn get(&self, name: String, offset: u64, length: Option<u64>) -> crate::guest::Answering<'_, Option<Vec<u8>>>;

        /// Describes a blob.
        fn stat(&self, name: String) -> Result<Option<Info>, crate::guest::GuestCallError>;

        /// Lists at most `limit` blobs, which is at most 1,000, whose names have this prefix and sort above `after`.
        fn entries(&self, prefix: String, after: String, limit: u32) -> Result<Vec<Info>, crate::guest::GuestCallError>;

        /// Returns whether the blob existed.
        fn delete(&self, name: String) -> Result<bool, crate::guest::GuestCallError>;

        /// Deletes the blobs whose names have this prefix, and returns their number.
        fn delete_all(&self, prefix: String) -> Result<u32, crate::guest::GuestCallError>;

        /// How many bytes `put` would take now without `too_large` or `overloaded`.
        fn room(&self) -> Result<u64, crate::guest::GuestCallError>;

        /// Returns a new path that begins with `/v1/resume/upload/`, and takes one `PUT`.
        fn upload_url(&self, upload: Upload) -> Result<String, crate::guest::GuestCallError>;
    }

    /// [`Host::put`].
    pub const PUT: crate::guest::Function<dyn super::Functions, (String, Vec<u8>, String), Info> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "put", waits: false },
        run: |host, (name, contents, content_type)| Box::pin(std::future::ready(Host::put(host, name, contents, content_type))),
    };

    /// [`Host::get`].
    pub const GET: crate::guest::Function<dyn super::Functions, (String, u64, Option<u64>), Option<Vec<u8>>> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "get", waits: true },
        run: |host, (name, offset, length)| Host::get(host, name, offset, length),
    };

    /// [`Host::stat`].
    pub const STAT: crate::guest::Function<dyn super::Functions, (String,), Option<Info>> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "stat", waits: false },
        run: |host, (name,)| Box::pin(std::future::ready(Host::stat(host, name))),
    };

    /// [`Host::entries`].
    pub const ENTRIES: crate::guest::Function<dyn super::Functions, (String, String, u32), Vec<Info>> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "entries", waits: false },
        run: |host, (prefix, after, limit)| Box::pin(std::future::ready(Host::entries(host, prefix, after, limit))),
    };

    /// [`Host::delete`].
    pub const DELETE: crate::guest::Function<dyn super::Functions, (String,), bool> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "delete", waits: false },
        run: |host, (name,)| Box::pin(std::future::ready(Host::delete(host, name))),
    };

    /// [`Host::delete_all`].
    pub const DELETE_ALL: crate::guest::Function<dyn super::Functions, (String,), u32> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "delete-all", waits: false },
        run: |host, (prefix,)| Box::pin(std::future::ready(Host::delete_all(host, prefix))),
    };

    /// [`Host::room`].
    pub const ROOM: crate::guest::Function<dyn super::Functions, (), u64> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "room", waits: false },
        run: |host, ()| Box::pin(std::future::ready(Host::room(host))),
    };

    /// [`Host::upload_url`].
    pub const UPLOAD_URL: crate::guest::Function<dyn super::Functions, (Upload,), String> = crate::guest::Function {
        name: crate::guest::FunctionName { interface: "blobs", function: "upload-url", waits: false },
        run: |host, (upload,)| Box::pin(std::future::ready(Host::upload_url(host, upload))),
    };
}

/// The algorithms behind `crypto.subtle`, which docs/reference/crypto.md lists with their limits.
///
/// The host keeps nothing between operations. A key comes with the request, or is one of the type's secrets, which no
/// output contains. The host does not know a key's usages, so the SDK checks them.
pub mod crypto {
    /// What to do.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Operation {
        /// Hashes `data`, and returns `bytes`.
        Digest,
        /// Returns `bytes`. An ECDSA signature is `r` and `s`, each padded to the curve's size.
        Sign,
        /// Returns a `verdict`.
        Verify,
        /// Returns `bytes`.
        Encrypt,
        /// Returns `bytes`.
        Decrypt,
        /// Returns `length` bits as `bytes`.
        Derive,
        /// Makes a key pair, and returns both halves as a `key`. The guest makes symmetric keys from random bytes.
        Generate,
        /// Checks a key, and returns it as a `key`. Of a secret, that has only the sizes.
        ImportKey,
        /// Returns a public key as `bytes`. It is refused for a secret.
        ExportRaw,
        /// Returns a key as a `jwk`. It is refused for a secret.
        ExportJwk,
    }

    /// The algorithms of the Web Crypto API, in lower case.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Algorithm {
        Hmac,
        AesGcm,
        Hkdf,
        Pbkdf2,
        Ecdsa,
        Ed25519,
        RsassaPkcs1V15,
        RsaPss,
        RsaOaep,
    }

    /// A hash function.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Hash {
        Sha1,
        Sha256,
        Sha384,
        Sha512,
    }

    /// A curve of ECDSA.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Curve {
        P256,
        P384,
        P521,
    }

    /// The encoding of a key. That of `jwk` is the JSON of an object whose members are all strings.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Format {
        Raw,
        Pkcs8,
        Spki,
        Jwk,
    }

    /// How a provider turns a secret's text into an HMAC key.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Scheme {
        /// AWS Signature Version 4 puts `AWS4` before it.
        Aws4,
        /// Standard Webhooks decode the Base64 after `whsec_`. Any other secret is the key itself.
        Whsec,
    }

    /// The key of an operation.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Key {
        /// The encoding of the data or of the secret.
        pub format: Format,
        /// The key itself, unless there is a `secret`.
        pub data: Vec<u8>,
        /// The name of a secret whose origin is `crypto.subtle`.
        pub secret: Option<String>,
        /// For HMAC with a secret.
        pub scheme: Option<Scheme>,
    }

    /// The parameters of all operations. Each uses some, and ignores the others.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Request {
        /// What to do.
        pub operation: Operation,
        /// Needed for all but `digest`.
        pub algorithm: Option<Algorithm>,
        /// For the algorithms that have one.
        pub hash: Option<Hash>,
        /// For ECDSA.
        pub curve: Option<Curve>,
        /// Needed for all but `digest` and `generate`.
        pub key: Option<Key>,
        /// The input.
        pub data: Vec<u8>,
        /// For `verify`.
        pub signature: Vec<u8>,
        /// For AES-GCM.
        pub iv: Vec<u8>,
        /// AES-GCM's additional data, OAEP's label or HKDF's info.
        pub context: Vec<u8>,
        /// For HKDF and PBKDF2.
        pub salt: Vec<u8>,
        /// For RSA-PSS.
        pub salt_length: u16,
        /// For PBKDF2.
        pub iterations: u32,
        /// The bits to derive, or those of a new modulus.
        pub length: u32,
        /// For a new RSA key, in big-endian order.
        pub public_exponent: Vec<u8>,
    }

    /// A key that the host has made or checked.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct KeyInfo {
        /// The private key.
        pub pkcs8: Option<Vec<u8>>,
        /// The public key.
        pub spki: Option<Vec<u8>>,
        /// The bits of a symmetric key.
        pub length: Option<u32>,
        /// The bits of an RSA key.
        pub modulus_length: Option<u32>,
        /// Of an RSA key, in big-endian order.
        pub public_exponent: Option<Vec<u8>>,
    }

    /// The result of an operation.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Output {
        /// A hash, a signature, a text or a key.
        Bytes(Vec<u8>),
        /// Whether a signature is valid.
        Verdict(bool),
        /// A key.
        Key(KeyInfo),
        /// The JSON of an object with those members of a JSON Web Key that hold numbers.
        Jwk(String),
    }
}

/// All functions that a turn answers.
pub trait Functions: cancellation::Host + urls::Host + rows::Host + sockets::Host + webhooks::Host + tokens::Host + blobs::Host + Sync {}

impl<T: cancellation::Host + urls::Host + rows::Host + sockets::Host + webhooks::Host + tokens::Host + blobs::Host + Sync> Functions for T {}

/// Evaluates an expression for each [`Function`](crate::guest::Function) that a turn answers.
#[macro_export]
macro_rules! for_each_function {
    (|$function:ident| $body:expr) => {
        { let $function = $crate::guest::wit::cancellation::CANCEL; $body; }
        { let $function = $crate::guest::wit::urls::CREATE; $body; }
        { let $function = $crate::guest::wit::rows::FIND; $body; }
        { let $function = $crate::guest::wit::rows::CLAIM; $body; }
        { let $function = $crate::guest::wit::rows::COUNT; $body; }
        { let $function = $crate::guest::wit::sockets::ACCEPT; $body; }
        { let $function = $crate::guest::wit::sockets::SEND; $body; }
        { let $function = $crate::guest::wit::sockets::CLOSE; $body; }
        { let $function = $crate::guest::wit::sockets::SET_STATE; $body; }
        { let $function = $crate::guest::wit::sockets::GET; $body; }
        { let $function = $crate::guest::wit::sockets::LIST_OPEN; $body; }
        { let $function = $crate::guest::wit::webhooks::BEGIN; $body; }
        { let $function = $crate::guest::wit::webhooks::END; $body; }
        { let $function = $crate::guest::wit::tokens::ISSUE; $body; }
        { let $function = $crate::guest::wit::tokens::REVOKE; $body; }
        { let $function = $crate::guest::wit::blobs::PUT; $body; }
        { let $function = $crate::guest::wit::blobs::GET; $body; }
        { let $function = $crate::guest::wit::blobs::STAT; $body; }
        { let $function = $crate::guest::wit::blobs::ENTRIES; $body; }
        { let $function = $crate::guest::wit::blobs::DELETE; $body; }
        { let $function = $crate::guest::wit::blobs::DELETE_ALL; $body; }
        { let $function = $crate::guest::wit::blobs::ROOM; $body; }
        { let $function = $crate::guest::wit::blobs::UPLOAD_URL; $body; }
    };
}
