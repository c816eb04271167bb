//! Uses every function of the `effects` and `events` interfaces, for the host's tests. Imports neither `http` nor
//! `config`.

use std::time::{Duration, UNIX_EPOCH};

use granary_sdk::access::Action;
use granary_sdk::effects::{EffectError, Schedule};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{Value, json};

/// Sends messages and records those that it receives.
#[derive(Default, Serialize, Deserialize)]
pub struct Courier {
    received: Vec<Value>,
    /// The Unix time of each of `received`, in milliseconds.
    times_ms: Vec<u64>,
    /// How many numbered messages this grain has sent.
    sent: u64,
    /// Whether `record` traps.
    broken: bool,
}

/// A refused effect as the guest saw it. Callers get it as a `guest_error`.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub struct Refused {
    code: String,
    message: String,
}

impl From<EffectError> for Refused {
    fn from(EffectError { code, message }: EffectError) -> Self {
        Self { code, message }
    }
}

/// When a schedule runs: `{"after": 100}`, `{"at": 1767225600000}`, `{"every": 100}` or `{"cron": ["0 9 * * *", "UTC"]}`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum When {
    After(u64),
    At(u64),
    Every(u64),
    Cron(String, String),
}

#[grain]
#[topic("guests", users(hook = is_invited))]
#[topic("news", users(hook = admits))]
impl Courier {
    /// Publishes a value.
    pub fn publish(&mut self, ctx: &Context, value: Value, topic: Option<String>) -> Result<(), Refused> {
        Ok(ctx.publish(topic.as_deref().unwrap_or("news"), &value)?)
    }

    /// Publishes a value, and then records it, which traps while the grain is broken.
    #[users(hook = admits)]
    pub fn announce(&mut self, ctx: &Context, value: Value) -> Result<(), Refused> {
        ctx.publish("news", &value)?;
        self.record(ctx, value);
        Ok(())
    }

    /// Publishes `count` strings of `bytes` each.
    pub fn publish_many(&mut self, ctx: &Context, count: u32, bytes: usize) -> Result<(), Refused> {
        Ok((0..count).try_for_each(|_| ctx.publish("news", &"x".repeat(bytes)))?)
    }

    /// Publishes from a read, where only an ephemeral event is allowed.
    #[read]
    pub fn point(&self, ctx: &Context, value: Value, durable: Option<bool>) -> Result<(), Refused> {
        Ok(match durable {
            Some(true) => ctx.publish("news", &value),
            _ => ctx.publish_ephemeral("news", &value),
        }?)
    }

    /// The recorded values, the cursor that continues them, and the user who asks.
    #[read]
    #[users(hook = admits)]
    pub fn snapshot(&self, ctx: &Context) -> Value {
        json!({"received": self.received, "cursor": ctx.cursor("news"), "user": ctx.user().map(|user| user.subject)})
    }

    /// Admits all users but those for whom `{"ban": USER}` has been recorded.
    #[read]
    #[internal]
    pub fn admits(&self, ctx: &Context) -> bool {
        ctx.user()
            .is_some_and(|user| !self.received.contains(&json!({"ban": user.subject})))
    }

    /// Records `{"joined": USER}`.
    #[on_join]
    pub fn joined(&mut self, ctx: &Context, user: String) {
        self.record(ctx, json!({"joined": user}));
    }

    /// Records `{"left": USER}`.
    #[on_leave]
    pub fn left(&mut self, ctx: &Context, user: String) {
        self.record(ctx, json!({"left": user}));
    }

    /// Sends any message. `args` is an array by position or an object by name.
    pub fn send(
        &mut self,
        ctx: &Context,
        grain_type: String,
        key: String,
        method: String,
        args: Value,
        delay_ms: Option<u64>,
    ) -> Result<(), Refused> {
        let call: Call<()> = Call::new(&grain_type, &key, &method, &args);
        Ok(ctx.send_call(call, Duration::from_millis(delay_ms.unwrap_or(0)))?)
    }

    /// Sends `record(value)` and passes a refusal on with `?`.
    pub fn forward(&mut self, ctx: &Context, to: String, value: Value) -> Result<(), EffectError> {
        ctx.send::<Self>(to).record(value)
    }

    /// Sends `record(value)` to the keys `{prefix}0` to `{prefix}{count - 1}`.
    pub fn fan_out(&mut self, ctx: &Context, prefix: String, count: u32, value: Value) -> Result<(), Refused> {
        for index in 0..count {
            ctx.send::<Self>(format!("{prefix}{index}")).record(value.clone())?;
        }
        Ok(())
    }

    /// Sends `count` times `record([own key, n])`, where `n` counts from 0 across calls. Returns the total sent.
    pub fn send_numbered(&mut self, ctx: &Context, to: String, count: u64) -> Result<u64, Refused> {
        for _ in 0..count {
            ctx.send::<Self>(&to).record(json!([ctx.key(), self.sent]))?;
            self.sent += 1;
        }
        Ok(self.sent)
    }

    /// Sends `count` times `record` with a string of `bytes` bytes.
    pub fn send_large(&mut self, ctx: &Context, to: String, bytes: u32, count: u32) -> Result<(), Refused> {
        for _ in 0..count {
            ctx.send::<Self>(&to).record("x".repeat(bytes as usize).into())?;
        }
        Ok(())
    }

    /// Sends `record(value)` and traps.
    pub fn send_then_trap(&mut self, ctx: &Context, to: String, value: Value) -> Result<(), Refused> {
        ctx.send::<Self>(to).record(value)?;
        panic!("asked to trap");
    }

    /// Sends `record(value)` and returns an error.
    pub fn send_then_fail(&mut self, ctx: &Context, to: String, value: Value) -> Result<(), String> {
        ctx.send::<Self>(to).record(value)?;
        Err("asked to fail".to_owned())
    }

    /// Records the value, or traps while the grain is broken.
    pub fn record(&mut self, ctx: &Context, value: Value) {
        assert!(!self.broken, "asked to trap");
        let now = ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.times_ms.push(now.as_millis() as u64);
        self.received.push(value);
    }

    /// As `record`, but only for grains and schedules.
    #[internal]
    pub fn record_internal(&mut self, ctx: &Context, value: Value) {
        self.record(ctx, value);
    }

    /// Records the value and returns an error.
    pub fn record_then_fail(&mut self, ctx: &Context, value: Value) -> Result<(), String> {
        self.record(ctx, value);
        Err("asked to fail".to_owned())
    }

    /// Calls `record_internal(value)` on another grain and waits for it. Then records the value here.
    pub fn call_then_record(&mut self, ctx: &Context, to: String, value: Value) -> Result<(), CallError> {
        ctx.grain::<Self>(to).record_internal(value.clone())?;
        self.record(ctx, value);
        Ok(())
    }

    /// Records the caller and returns it.
    #[users]
    pub fn record_caller(&mut self, ctx: &Context) -> Value {
        self.record(ctx, self.caller(ctx));
        self.caller(ctx)
    }

    /// Runs `record_caller` on another grain by a call and by a message, and here by the schedule `soon`.
    pub fn call_and_send_record_caller(&mut self, ctx: &Context, to: String) -> Result<(), CallError> {
        ctx.grain::<Self>(&to).record_caller()?;
        ctx.send::<Self>(to).record_caller()?;
        Ok(ctx.schedule::<Self>("soon").after(Duration::ZERO).record_caller()?)
    }

    /// The caller.
    #[read(stale_ms = 60_000)]
    #[users]
    pub fn caller(&self, ctx: &Context) -> Value {
        json!(ctx.caller())
    }

    /// Open to the user whose subject is the key.
    #[users(key = "sub")]
    pub fn own(&mut self) {}

    /// Open to the users of the tenant that is the key.
    #[users(key = "tenant_one")]
    pub fn tenant(&mut self) {}

    /// Open to invited users.
    #[users(hook = is_invited)]
    pub fn as_guest(&mut self) {
        self.sent += 1;
    }

    /// Whether `[subject, action]` was recorded, and `"closed"` was not.
    #[read]
    #[internal]
    pub fn is_invited(&self, ctx: &Context, action: Action) -> bool {
        let invitation = json!([ctx.user().map(|user| user.subject), action]);
        self.received.contains(&invitation) && !self.received.contains(&json!("closed"))
    }

    #[check]
    fn accepts_upgrades(&self) -> Result<(), String> {
        match self.received.contains(&json!("refuse upgrades")) {
            true => Err("asked to stay".to_owned()),
            false => Ok(()),
        }
    }

    /// Sets whether `record` traps.
    pub fn set_broken(&mut self, broken: bool) {
        self.broken = broken;
    }

    /// Traps while the grain is broken.
    #[read]
    #[users]
    pub fn is_intact(&self) -> bool {
        assert!(!self.broken, "asked to trap");
        true
    }

    /// Has a hook that traps while the grain is broken.
    #[read]
    #[users(hook = is_intact)]
    pub fn guarded(&self) {}

    /// Calls `is_intact` on the last grain by way of the others, and passes a failure on.
    #[read]
    #[users]
    pub fn relay(&self, ctx: &Context, mut route: Vec<String>) -> Result<bool, CallError> {
        let next = ctx.grain::<Self>(route.remove(0));
        Ok(match route.is_empty() {
            true => next.is_intact()?,
            false => next.relay(route)?,
        })
    }

    /// As `relay`, but a failure becomes the method's own error.
    #[users]
    pub fn relay_as_text(&mut self, ctx: &Context, route: Vec<String>) -> Result<bool, String> {
        self.relay(ctx, route).map_err(|error| error.to_string())
    }

    /// Traps.
    pub fn trap(&mut self) {
        panic!("asked to trap");
    }

    /// Schedules `record_internal(value)` and returns the schedules as this turn sees them.
    pub fn schedule(
        &mut self,
        ctx: &Context,
        name: String,
        when: When,
        value: Value,
    ) -> Result<Vec<Schedule>, Refused> {
        let new = ctx.schedule::<Self>(name);
        let timed = match when {
            When::After(ms) => new.after(Duration::from_millis(ms)),
            When::At(ms) => new.at(UNIX_EPOCH + Duration::from_millis(ms)),
            When::Every(ms) => new.every(Duration::from_millis(ms)),
            When::Cron(expression, zone) => new.cron(expression, zone),
        };
        timed.record_internal(value)?;
        Ok(ctx.schedules())
    }

    /// Cancels a schedule and returns whether it existed.
    pub fn cancel(&mut self, ctx: &Context, name: String) -> Result<bool, Refused> {
        Ok(ctx.cancel_schedule(&name)?)
    }

    /// Schedules `delete_self` under the name `expiry`.
    pub fn expire_after(&mut self, ctx: &Context, delay_ms: u64) -> Result<(), Refused> {
        let delay = Duration::from_millis(delay_ms);
        ctx.schedule::<Self>("expiry").after(delay).delete_self(None)?;
        Ok(())
    }

    /// Deletes this grain, after sending `record(own key)` to `notify`. Returns how many values it had received.
    pub fn delete_self(&mut self, ctx: &Context, notify: Option<String>) -> Result<usize, Refused> {
        if let Some(to) = notify {
            ctx.send::<Self>(to).record(ctx.key().into())?;
        }
        ctx.delete_self()?;
        Ok(self.received.len())
    }

    /// The recorded values, in order.
    #[read]
    pub fn received(&self) -> Vec<Value> {
        self.received.clone()
    }

    /// When each value was recorded, as Unix time in milliseconds.
    #[read]
    pub fn times_ms(&self) -> Vec<u64> {
        self.times_ms.clone()
    }

    /// How many values were recorded.
    #[read]
    pub fn count(&self) -> usize {
        self.received.len()
    }

    /// As `count`, but only for grains.
    #[read]
    #[internal]
    pub fn count_internal(&self) -> usize {
        self.count()
    }

    /// How many numbered messages were sent.
    #[read]
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// The schedules.
    #[read]
    pub fn schedules(&self, ctx: &Context) -> Vec<Schedule> {
        ctx.schedules()
    }

    /// Tries `send`, `schedule`, `cancel` and `delete-self` in a read, and returns the code of each refusal.
    #[read]
    pub fn effects_in_read(&self, ctx: &Context) -> [Option<String>; 4] {
        let value = || Value::Null;
        let results = [
            ctx.send::<Self>(ctx.key()).record(value()),
            ctx.schedule::<Self>("read").after(Duration::ZERO).record(value()),
            ctx.cancel_schedule("read").map(drop),
            ctx.delete_self(),
        ];
        results.map(|result| result.err().map(|refusal| refusal.code))
    }
}

granary_sdk::export!(Courier);
