//! The Rust type of the fixtures `transactions` and `application`: an account with a row, events, blobs and a log.
//!
//! One type has all of it, because the tests compile every recorded module.

use granary_sdk::blobs::{BlobInfo, Log, Upload};
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;

/// An account.
#[derive(Default, Serialize, Deserialize)]
pub struct Depot {
    name: Option<String>,
    cents: i64,
    notes: Log<String>,
}

/// The row of an account that has a name.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Row {
    name: String,
    cents: i64,
}

#[grain(name = "depot")]
#[topic("deposits", event = i64, users(hook = admits))]
impl Depot {
    /// The account's name and balance.
    #[row(unique(by_name(name)))]
    pub fn row(&self) -> Option<Row> {
        let cents = self.cents;
        self.name.clone().map(|name| Row { name, cents })
    }

    /// Takes a unique name.
    pub fn rename(&mut self, name: String) {
        self.name = Some(name);
    }

    /// Adds to the balance, publishes the amount, and writes the balance to the blob `statement`.
    pub fn deposit(&mut self, ctx: &Context, cents: i64) -> Result<(), EffectError> {
        self.cents += cents;
        ctx.publish("deposits", &cents)?;
        self.put(ctx, "statement".into(), self.cents.to_string())
    }

    /// Moves an amount to each of the payees.
    pub fn pay(&mut self, ctx: &Context, payees: Vec<String>, cents: i64) -> Result<(), CallError> {
        for payee in payees {
            self.deposit(ctx, -cents)?;
            ctx.grain::<Self>(payee).deposit(cents)?;
        }
        Ok(())
    }

    /// Calls `TYPE/KEY/METHOD` and returns whether that has succeeded, or else fails afterwards.
    pub fn invoke(&mut self, ctx: &Context, path: [String; 3], args: String, fails: bool) -> Result<bool, String> {
        let [kind, key, method] = path;
        let has_succeeded = ctx.call_raw(&kind, &key, &method, args.as_bytes()).is_ok();
        if fails {
            Err("asked to fail".into())
        } else {
            Ok(has_succeeded)
        }
    }

    /// The balance.
    #[read]
    #[users(hook = admits)]
    pub fn balance(&self) -> i64 {
        self.cents
    }

    /// The balance, or what it was a while ago.
    #[read(stale_ms = 60_000)]
    #[users(key = "sub")]
    pub fn recent_balance(&self) -> i64 {
        self.cents
    }

    /// Admits all users to an account that has a name.
    #[read]
    #[internal]
    pub fn admits(&self) -> bool {
        self.name.is_some()
    }

    /// Names an account after the first user who watches it.
    #[on_join]
    pub fn joined(&mut self, user: String) {
        self.name.get_or_insert(user);
    }

    /// Stores a text as a blob.
    pub fn put(&mut self, ctx: &Context, name: String, text: String) -> Result<(), EffectError> {
        ctx.blobs().put_as(&name, text, "text/plain").map(drop)
    }

    /// The text of a blob.
    #[read]
    pub fn text(&self, ctx: &Context, name: String) -> Result<Option<String>, EffectError> {
        let contents = ctx.blobs().get(&name)?;
        Ok(contents.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Returns a URL to which a client uploads a blob.
    pub fn upload_url(&mut self, ctx: &Context, name: String) -> Result<String, EffectError> {
        ctx.blobs().upload_url::<Self>(Upload::new(name, 1 << 20)).uploaded()
    }

    /// Accepts an upload.
    #[internal]
    pub fn uploaded(&mut self, info: BlobInfo) -> u64 {
        info.size
    }

    /// Appends to the log.
    pub fn note(&mut self, ctx: &Context, notes: Vec<String>) -> Result<(), EffectError> {
        notes
            .into_iter()
            .try_for_each(|note| self.notes.push(ctx, note).map(drop))
    }

    /// The whole log.
    #[read]
    pub fn notes(&self, ctx: &Context) -> Result<Vec<String>, EffectError> {
        self.notes.slice(ctx, 0..self.notes.len())
    }

    /// Serves the blob whose name is the query.
    #[http]
    #[read]
    pub fn show(&self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        let found = ctx.blobs().response(request.uri().query().unwrap_or_default())?;
        let absent = Response::builder().status(404).body(Vec::new());
        Ok(found.unwrap_or(absent.expect("404 is a status")))
    }

    /// Names the user.
    #[http]
    #[read]
    #[users]
    pub fn me(&self, ctx: &Context, _request: Request) -> Response<String> {
        Response::new(ctx.user().map(|user| user.subject).unwrap_or_default())
    }
}

granary_sdk::export!(Depot);
