//! The world in virtual time: the SDK's test host, with the guests as native code.
//!
//! Requests go to its engine directly, because the SDK's typed clients have neither statuses nor an operator's controls.

mod guests;
mod views;

use std::cell::RefCell;
use std::time::Duration;

use courier::Courier;
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId};
use granary_core::identity::Identity;
use granary_core::message::Work;
use granary_core::system::{Control, Resolution, Resolved, SystemWork, TaskRequest, TaskRerun, TaskView};
use granary_local::{Call, Local};
use granary_sdk::effects::Response;
use granary_sdk::http::Request;
use granary_sdk::sockets::Message;
use granary_sdk::testing::{Host, SocketClient};
use portal::Portal;
use serde_json::{Value, json};

use crate::hosts::Hosts;
use crate::world::{Effects, Reply, Retried, Scenario, Socket, World, response};

/// Besides its sequential run, a scenario runs with this many orders of its concurrent work.
const SEEDS: u64 = 3;
/// The longest step of the clock, for conditions that become true without any work being due.
const TICK_MS: u64 = 100;
const ORIGIN: &str = "http://server.test";
const SIGNING_KEY: &str = "key";

/// Runs a scenario on new worlds.
pub(crate) fn run(scenario: Scenario) {
    for seed in [None].into_iter().chain((0..SEEDS).map(Some)) {
        println!("seed: {seed:?}");
        let host = seed.map_or_else(Host::new, Host::seeded);
        let mut world = Virtual {
            began_ms: host.local().wall_ms(),
            host,
            requested: RefCell::default(),
        };
        scenario(&mut world);
        // Scenarios make deliveries fail on purpose, and the test host would report those when it is dropped.
        world.host.take_failures();
    }
}

struct Virtual {
    host: Host,
    began_ms: u64,
    /// The URL of each request that the server has answered.
    requested: RefCell<Vec<String>>,
}

impl Virtual {
    fn engine(&self) -> &Local {
        self.host.local()
    }

    fn waiting(&self) -> &dyn World {
        self
    }

    fn task_request(&self, task: &str, control: Option<Control>) -> TaskView {
        let (grain, id) = split(task);
        let mut request = TaskRequest::default();
        (request.filter.id, request.control) = (Some(id.parse().unwrap()), control);
        let views = self
            .engine()
            .system::<Vec<TaskView>>(&grain, SystemWork::Tasks(request));
        views.unwrap().pop().expect("the task exists")
    }
}

impl World for Virtual {
    fn deploy(&mut self, guest: &str) {
        self.host = guests::deploy(std::mem::take(&mut self.host), guest, false);
    }

    fn deploy_now(&mut self, guest: &str) {
        self.host = guests::deploy(std::mem::take(&mut self.host), guest, true);
    }

    fn crash(&mut self) {
        self.engine().crash();
    }

    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.engine().wall_ms() - self.began_ms)
    }

    /// The clock stands still while anything is due, so that a scenario sees the states in between.
    fn pause(&self, _waited: Duration) {
        let engine = self.engine();
        if !engine.requests().is_empty() {
            self.host.respond(|request| {
                let path = request.url.trim_start_matches(ORIGIN);
                let (status, body) = response(path, self.request_count(path));
                self.requested.borrow_mut().push(request.url.clone());
                Ok(Response::new(status, body))
            });
        } else if !engine.run_due() {
            let due_in_ms = engine.next_due_ms().map(|due_ms| due_ms - engine.wall_ms());
            let step_ms = due_in_ms.unwrap_or(TICK_MS).min(TICK_MS);
            self.host.advance(Duration::from_millis(step_ms));
        }
    }

    fn hosts(&self) -> Option<&Hosts> {
        None
    }

    fn invoke(&self, method: &str, args: Value, key: Option<&str>) -> Reply {
        let call = call(method, &args, key);
        let current = self.engine().current(&call.grain.kind);
        let is_task = current.is_ok_and(|it| it.contract.method(&call.method).is_some_and(|(_, method)| method.task));
        let reply = views::reply(self.engine().call(call))?;
        match is_task {
            true => self.waiting().result(&task_name(method, &reply)),
            false => Ok(reply),
        }
    }

    fn send(&self, method: &str, args: Value) {
        self.engine().post(call(method, &args, None), 0).unwrap();
    }

    fn delete(&self, grain: &str) {
        self.engine().request(&name(grain), Work::Delete).unwrap();
    }

    fn exists(&self, grain: &str) -> bool {
        self.engine().exists(&name(grain))
    }

    fn keys(&self, kind: &str) -> Vec<String> {
        let grains = self.engine().grains(&GrainType::new(kind).unwrap()).into_iter();
        let stored = grains.filter(|grain| self.engine().exists(grain));
        stored.map(|grain| grain.key.as_str().to_owned()).collect()
    }

    fn effects(&self, grain: &str) -> Effects {
        views::effects(self.engine().system(&name(grain), SystemWork::Inspect(0)).unwrap())
    }

    fn set_paused(&self, grain: &str, is_paused: bool) {
        let work = SystemWork::Pause(is_paused);
        self.engine().system::<bool>(&name(grain), work).unwrap();
    }

    fn retry(&self, target: &str, options: &Resolution) -> Retried {
        let grains = match target.contains('/') {
            true => vec![name(target)],
            false => self.engine().grains(&GrainType::new(target).unwrap()),
        };
        let work = SystemWork::Resolve(Resolution {
            retries: true,
            ..options.clone()
        });
        let skipped = |grain| self.engine().system::<Resolved>(grain, work.clone()).unwrap().skipped;
        match grains.iter().map(skipped).sum() {
            0_u64 => Retried::All,
            _ => Retried::SomeNeedForce,
        }
    }

    fn start(&self, method: &str, args: Value) -> String {
        let reply = views::reply(self.engine().call(call(method, &args, None)));
        task_name(method, &reply.unwrap())
    }

    fn tasks(&self, grain: &str) -> Vec<(String, String)> {
        let all = SystemWork::Tasks(TaskRequest::default());
        let views: Vec<TaskView> = self.engine().system(&name(grain), all).unwrap();
        let state = |view: TaskView| (format!("{grain}/{}", view.id), view.state.as_str().to_owned());
        views.into_iter().map(state).collect()
    }

    fn try_result(&self, task: &str) -> Option<Reply> {
        let (_, result) = self.task_request(task, None).progress.end?;
        Some(views::reply(match &*result {
            Ok(value) => Ok(value.to_vec()),
            Err(error) => Err(error.to_failure()),
        }))
    }

    fn cancel(&self, task: &str) {
        self.task_request(task, Some(Control::Cancel));
    }

    fn kill(&self, task: &str) {
        self.task_request(task, Some(Control::Kill));
    }

    fn rerun(&self, task: &str) {
        let (grain, id) = split(task);
        let work = SystemWork::Rerun(TaskRerun {
            id: id.parse().unwrap(),
            args: None,
            revision: self.engine().current(&grain.kind).unwrap().revision,
            repeats_effects: true,
        });
        self.engine().system::<Vec<TaskView>>(&grain, work).unwrap();
    }

    fn drain(&self, grain: &str) {
        let work = SystemWork::Tasks(TaskRequest {
            control: Some(Control::Drain),
            ..TaskRequest::default()
        });
        self.engine().system::<Vec<TaskView>>(&name(grain), work).unwrap();
    }

    fn serve(&self, _kind: &str) -> String {
        ORIGIN.to_owned()
    }

    fn request_count(&self, path: &str) -> usize {
        let (all, url) = (self.requested.borrow(), format!("{ORIGIN}{path}"));
        all.iter().filter(|other| **other == url).count()
    }

    fn find(&self, kind: &str, index: &str, mut lookup: Value) -> Value {
        lookup["index"] = json!(index);
        let kind = GrainType::new(kind).unwrap();
        views::reply(self.engine().find(&kind, lookup.to_string().as_bytes(), None)).unwrap()
    }

    fn subscribe(&self, key: &str, topic: &str) -> Box<dyn FnMut() -> Value + '_> {
        let (key, topic) = (key.to_owned(), topic.to_owned());
        let take = move || self.host.take_events::<Courier, Value>(&key, &topic);
        // A subscription begins after the events so far.
        take();
        let mut arrived = std::collections::VecDeque::new();
        Box::new(move || {
            self.waiting().until("an event arrives", || {
                arrived.extend(take());
                arrived.pop_front()
            })
        })
    }

    fn connect(&self, key: &str, name: &str) -> Box<dyn Socket + '_> {
        let request = Request::get(format!("/?name={name}")).body("").unwrap();
        Box::new((
            self.waiting(),
            self.host.connect::<Portal>(key, "socket", request).unwrap(),
        ))
    }

    fn webhook(&self, key: &str, id: &str, body: Value) -> u16 {
        self.host.set_secret::<Portal>("github", SIGNING_KEY);
        let request = self.host.github_webhook(SIGNING_KEY, id, body.to_string());
        let response = self.host.request::<Portal>(key, "github", request);
        response.unwrap().status().as_u16()
    }
}

impl Socket for (&dyn World, SocketClient<'_>) {
    fn send(&mut self, text: &str) {
        self.1.send(text);
    }

    fn receive(&mut self) -> String {
        match self.0.until("a message arrives", || self.1.receive()) {
            Message::Text(text) => text,
            other @ Message::Binary(_) => panic!("expected a text: {other:?}"),
        }
    }

    fn closed(&mut self) -> (u16, String) {
        let close = self.0.until("the socket is closed", || self.1.close_status());
        (close.code, close.reason)
    }
}

fn name(grain: &str) -> GrainName {
    let (kind, key) = grain.split_once('/').expect("TYPE/KEY");
    GrainName::new(GrainType::new(kind).unwrap(), GrainKey::new(key).unwrap())
}

/// The grain of a method or task, and the rest of its name.
fn split(path: &str) -> (GrainName, &str) {
    let (grain, rest) = path.rsplit_once('/').expect("TYPE/KEY/NAME");
    (name(grain), rest)
}

fn task_name(method: &str, started: &Value) -> String {
    format!("{}/{}", split(method).0, started["task"].as_str().expect("a task's ID"))
}

fn call(method: &str, args: &Value, key: Option<&str>) -> Call {
    let (grain, method) = split(method);
    Call {
        id: RequestId([1; 16]),
        grain,
        method: method.to_owned(),
        args: args.to_string().into(),
        identity: Identity::default(),
        key: key.map(str::to_owned),
        is_mounted: false,
    }
}
