//! The grain that most tests of tasks use.

use std::time::Duration;

use granary_sdk::access::Caller;
use granary_sdk::effects::{EffectError, Request};
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

pub const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
pub struct Clerk {
    total: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum ClerkError {
    #[from]
    Call(CallError),
}

#[grain]
#[topic("progress", event = String)]
impl Clerk {
    pub fn add(&mut self, n: i64) -> i64 {
        self.total += n;
        self.total
    }

    #[read]
    pub fn get(&self) -> i64 {
        self.total
    }

    pub fn refuse(&mut self) -> Result<(), String> {
        Err("no".into())
    }

    pub fn trap(&mut self) {
        panic!("broken");
    }

    pub fn plan(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("later").after(SECOND).nap(1)
    }

    pub fn quit(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.delete_self()
    }

    #[signal]
    pub fn approve(&mut self, value: String, _task: Option<String>) -> Result<(), &'static str> {
        if value.is_empty() { Err("empty") } else { Ok(()) }
    }

    #[task]
    pub async fn nap(task: Task<Self>, seconds: u32) -> Result<i64, WaitError> {
        task.with(|clerk| clerk.total += 1);
        task.sleep(seconds * SECOND).await?;
        Ok(task.with(|clerk| clerk.add(10)))
    }

    #[task]
    pub async fn approval(task: Task<Self>, delay: u32) -> Result<String, WaitError> {
        task.sleep(delay * SECOND).await?;
        task.timeout(60 * SECOND, task.signal("approve")).await?
    }

    #[task]
    pub async fn misspelt(task: Task<Self>) -> Result<(), WaitError> {
        task.signal("aprove").await
    }

    #[task]
    pub async fn gate(task: Task<Self>, level: i64) -> Result<i64, WaitError> {
        task.until(move |clerk| clerk.total >= level).await?;
        Ok(task.with(|clerk| clerk.total))
    }

    #[task]
    pub async fn relay(task: Task<Self>, key: String) -> Result<[i64; 2], CallError> {
        task.send::<Self>(&key).add(100)?;
        let callee = task.grain::<Self>(key);
        Ok([callee.add(1).await?, callee.get().await?])
    }

    /// `?` converts a wait's error, and a callee's error of another type.
    #[task]
    pub async fn convert(task: Task<Self>) -> Result<(), ClerkError> {
        task.sleep(SECOND).await?;
        task.grain::<Self>("b").refuse().await?;
        Ok(())
    }

    #[task]
    pub async fn code_of(task: Task<Self>, grain_type: String, method: String) -> String {
        let call: Call<()> = Call::new(&grain_type, "b", &method, &[(); 0]);
        let result = task.run(call).retry_for(Duration::ZERO).await;
        result.unwrap_err().code().to_owned()
    }

    #[task]
    pub async fn saga(task: Task<Self>, is_shielded: bool) -> Result<i64, CallError> {
        task.grain::<Self>("bank").add(5).await?;
        let nap = task.grain::<Self>("child").nap(60);
        let napped = if is_shielded { task.shield(nap).await } else { nap.await };
        if napped.is_err() {
            task.grain::<Self>("bank").add(-5).await?;
        }
        napped
    }

    /// Compensates with a second sleep.
    #[task]
    pub async fn linger(task: Task<Self>) -> Result<(), WaitError> {
        let _cancelled = task.sleep(SECOND).await;
        task.sleep(SECOND).await
    }

    #[task]
    pub async fn doomed(_task: Task<Self>) {
        panic!("broken");
    }

    #[task]
    pub async fn download(task: Task<Self>, is_once: bool) -> Result<String, WaitError> {
        let request = Request::get("https://a.example/");
        let response = task
            .fetch(if is_once { request.at_most_once() } else { request })
            .await?;
        task.with(|clerk| clerk.total += 1);
        task.sleep(Duration::ZERO).await?;
        Ok(response.text().into_owned())
    }

    #[task]
    pub async fn fragile(task: Task<Self>) -> Result<(), WaitError> {
        task.sleep(SECOND).await?;
        task.with(|clerk| clerk.total += 1000);
        task.send::<Self>("b").add(1)?;
        panic!("broken");
    }

    #[task]
    #[users(key = "sub")]
    pub async fn whoami(task: Task<Self>) -> Result<(String, bool), WaitError> {
        let first_id = task.new_id();
        task.sleep(SECOND).await?;
        task.publish("progress", task.id())?;
        let Caller::User(user) = task.caller() else {
            panic!("not a user")
        };
        Ok((user.subject, first_id != task.new_id()))
    }

    #[task]
    pub async fn synchronous(task: Task<Self>) -> (bool, bool) {
        let callee = task.context().grain::<Self>("b");
        (callee.get().is_ok(), callee.add(1).is_ok())
    }
}

pub fn host() -> Host {
    Host::new().with::<Clerk>()
}

pub fn clerk(key: &str) -> ClerkCalls {
    Clerk::calls(key.to_owned())
}

pub fn total(host: &Host, key: &str) -> i64 {
    host.grain::<Clerk>(key).get().unwrap()
}
