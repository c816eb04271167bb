//! `simulate`: faults that a seed chooses, which correct grains do not notice.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::time::Duration;

use granary_sdk::effects::{EffectError, Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;
use granary_sdk::testing::{Host, seeds, simulate};

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Default, Serialize, Deserialize)]
pub struct Journal {
    lines: Vec<String>,
}

#[grain]
impl Journal {
    pub fn append(&mut self, line: String) {
        self.lines.push(line);
    }

    #[read]
    pub fn count(&self) -> usize {
        self.lines.len()
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Till {
    sales: u32,
}

#[grain]
impl Till {
    pub fn sell(&mut self, ctx: &Context) -> Result<u32, CallError> {
        ctx.grain::<Journal>("j").append(format!("sale {}", ctx.new_id()))?;
        self.sales += 1;
        Ok(self.sales)
    }

    /// After a crash, the retry reads another number. Its `append` is then another call, and takes effect too.
    #[non_atomic]
    pub fn sell_carelessly(&mut self, ctx: &Context) -> Result<u32, CallError> {
        let journal = ctx.grain::<Journal>("j");
        journal.append(format!("sale {}", journal.count()?))?;
        self.sales += 1;
        Ok(self.sales)
    }

    #[non_atomic]
    pub fn sell_with_time(&mut self, ctx: &Context) -> Result<(), CallError> {
        ctx.grain::<Journal>("j").append(format!("sale at {:?}", ctx.now()))
    }

    pub fn sell_tomorrow(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("sale").after(DAY).sell()
    }

    #[task]
    pub async fn charge(task: Task<Self>) -> Result<u32, CallError> {
        task.fetch(Request::post("https://bank.example/")).await?;
        task.grain::<Self>(task.key()).sell().await
    }

    #[task]
    pub async fn sell_later(task: Task<Self>) -> Result<u32, CallError> {
        task.sleep(Duration::from_secs(1)).await?;
        task.grain::<Self>(task.key()).sell().await
    }
}

fn shop(host: Host) -> Host {
    host.with::<Till>().with::<Journal>()
}

fn sell_carelessly(host: Host) {
    let host = shop(host);
    assert_eq!(host.grain::<Till>("a").sell_carelessly(), Ok(1));
    assert_eq!(host.grain::<Journal>("j").count(), Ok(1), "a sale was written twice");
}

/// Asserts that no order of calls writes a sale twice, and that faults do.
fn assert_only_faults_find(test: fn(Host)) {
    seeds(0..100, test);
    let failed = catch_unwind(|| simulate(0..100, test));
    // `GRANARY_SEED` runs only one seed.
    if std::env::var_os("GRANARY_SEED").is_none() {
        let message = failed.unwrap_err().downcast::<String>().unwrap();
        assert!(message.contains("a sale was written twice"), "{message}");
    }
}

#[test]
fn faults_find_a_retry_with_other_arguments_which_no_order_of_calls_shows() {
    assert_only_faults_find(sell_carelessly);
}

#[test]
fn faults_find_an_argument_from_the_clock() {
    assert_only_faults_find(|host| {
        let host = shop(host);
        host.grain::<Till>("a").sell_with_time().unwrap();
        assert_eq!(host.grain::<Journal>("j").count(), Ok(1), "a sale was written twice");
    });
}

#[test]
fn a_crash_does_not_push_a_timer_out_of_an_advance() {
    simulate(0..100, |host| {
        let host = shop(host);
        host.outside().send::<Till>("a").sell_tomorrow().unwrap();
        host.advance(DAY);
        assert_eq!(host.grain::<Journal>("j").count(), Ok(1));
    });
}

#[test]
fn calls_messages_requests_and_tasks_take_effect_once() {
    let repeats = Cell::new(0);
    simulate(0..100, |host| {
        let host = shop(host);
        assert_eq!(host.grain::<Till>("a").sell(), Ok(1));
        let task = host.start(host.prepare::<Till>("a").sell_later()).unwrap();
        host.outside().send::<Till>("a").sell().unwrap();
        host.outside().send::<Till>("a").charge().unwrap();
        let mut keys = Vec::new();
        host.respond(|request| {
            keys.push(request.headers[0].value.clone());
            Ok(Response::new(200, ""))
        });
        repeats.set(repeats.get() + keys.len() - 1);
        assert_eq!(BTreeSet::from_iter(keys).len(), 1);
        host.advance(Duration::from_secs(5));
        assert_eq!(task.result(), Some(Ok(4)));
        assert_eq!(host.grain::<Journal>("j").count(), Ok(4));
    });
    assert!(repeats.get() > 0 || std::env::var_os("GRANARY_SEED").is_some());
}

#[test]
fn a_seed_repeats_its_faults() {
    let run = |seed| {
        let count = Cell::new(0);
        simulate([seed], |host| {
            let host = shop(host);
            (0..10).for_each(|_| drop(host.grain::<Till>("a").sell_carelessly()));
            count.set(host.grain::<Journal>("j").count().unwrap());
        });
        count.get()
    };
    assert!((0..20).all(|seed| run(seed) == run(seed)));
}

#[cfg(feature = "http")]
mod handlers {
    use granary_sdk::handlers::{self, Request, Response};
    use granary_sdk::sockets::{self, Message, Socket};
    use granary_sdk::tasks::WaitError;

    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
    pub struct Desk {
        count: u32,
    }

    #[grain]
    impl Desk {
        #[row(unique(by_count(count)))]
        pub fn row(&self) -> Self {
            self.clone()
        }

        #[http]
        pub fn open(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
            Ok(sockets::accept(ctx, &request, &())?.1)
        }

        #[http]
        pub fn count(&mut self, _request: Request) -> Response {
            self.count += 1;
            Response::new(self.count.to_string().into())
        }

        #[http]
        #[non_atomic]
        pub fn sell(&mut self, ctx: &Context, _request: Request) -> Result<Response, CallError> {
            ctx.grain::<Journal>("j").append("sale".into())?;
            Ok(Response::default())
        }

        #[on_message]
        fn heard(&mut self, ctx: &Context, socket: Socket, _message: Message) -> Result<(), CallError> {
            ctx.grain::<Journal>("j").append("heard".into())?;
            self.count += 1;
            Ok(socket.send(ctx, self.count.to_string())?)
        }

        #[http]
        #[task]
        pub async fn report(task: Task<Self>, _request: Request) -> Result<Response, WaitError> {
            let mut body = handlers::stream(&task, Response::new(())).await?;
            body.send("a").await?;
            body.send("b").await?;
            Ok(body.end())
        }
    }

    #[test]
    fn faults_find_a_non_atomic_handler_whose_call_is_repeated() {
        assert_only_faults_find(|host| {
            let host = shop(host).with::<Desk>();
            host.request::<Desk>("d", "sell", Request::new("")).unwrap();
            assert_eq!(host.grain::<Journal>("j").count(), Ok(1), "a sale was written twice");
        });
    }

    #[test]
    fn a_handler_that_calls_nobody_takes_effect_once() {
        simulate(0..50, |host| {
            let host = host.with::<Desk>();
            let count = || {
                host.request::<Desk>("d", "count", Request::new(""))
                    .unwrap()
                    .into_body()
            };
            assert_eq!([count(), count(), count()], [b"1", b"2", b"3"]);
        });
    }

    #[test]
    fn frames_parts_and_rows_arrive_once() {
        simulate(0..50, |host| {
            let host = shop(host).with::<Desk>();
            let client = host.connect::<Desk>("d", "open", Request::new("")).unwrap();
            (0..3).for_each(|_| client.send("hello"));
            assert_eq!(client.receive_all(), ["1", "2", "3"].map(Message::from));
            assert_eq!(host.grain::<Journal>("j").count(), Ok(3));
            assert_eq!(
                host.request::<Desk>("d", "report", Request::new("")).unwrap().body(),
                b"ab"
            );
            assert_eq!(host.find::<Desk>().by_count().equals(3).all().unwrap().len(), 1);
        });
    }
}
