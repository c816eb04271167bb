//! The combinators, channels and mutexes of the `futures` crate, within a task and between tasks.

use std::rc::Rc;

use futures_channel::oneshot;
use futures_util::StreamExt;
use futures_util::lock::Mutex;
use futures_util::stream::FuturesUnordered;
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

use super::grains::SECOND;

#[derive(Default, Serialize, Deserialize)]
pub struct Desk {
    log: Vec<String>,
    #[serde(skip)]
    lock: Rc<Mutex<()>>,
    #[serde(skip)]
    bell: Option<oneshot::Sender<u32>>,
}

#[grain]
impl Desk {
    pub fn ring(&mut self, value: u32) {
        self.bell.take().unwrap().send(value).unwrap();
        self.log.push("rung".into());
    }

    #[task]
    pub async fn listen(task: Task<Self>) -> u32 {
        let (sender, receiver) = oneshot::channel();
        task.with(|desk| desk.bell = Some(sender));
        let value = receiver.await.unwrap();
        task.with(|desk| desk.log.push("heard".into()));
        value
    }

    #[task]
    pub async fn exclusive(task: Task<Self>, name: String) -> Result<(), WaitError> {
        let lock = task.with(|desk| Rc::clone(&desk.lock));
        let _guard = lock.lock().await;
        task.with(|desk| desk.log.push(format!("{name} enters")));
        task.sleep(SECOND).await?;
        task.with(|desk| desk.log.push(format!("{name} leaves")));
        Ok(())
    }

    #[task]
    pub async fn sort(task: Task<Self>, numbers: Vec<u32>) -> Vec<u32> {
        let task = &task;
        let sleep = |number| async move { task.sleep(number * SECOND).await.map(|()| number).unwrap() };
        numbers
            .into_iter()
            .map(sleep)
            .collect::<FuturesUnordered<_>>()
            .collect()
            .await
    }

    #[task]
    pub async fn impure(task: Task<Self>) -> Result<(), WaitError> {
        let copy = task.clone();
        task.until(move |_| copy.is_cancelled()).await
    }
}

fn log(host: &Host) -> Vec<String> {
    host.state("a", |desk: &Desk| desk.log.clone()).unwrap()
}

#[test]
fn results_arrive_in_their_order_even_within_one_step() {
    let host = Host::new().with::<Desk>();
    let task = host.start(host.prepare::<Desk>("a").sort(vec![3, 1, 4, 2])).unwrap();
    host.jump(10 * SECOND);
    assert_eq!(task.result(), Some(Ok(vec![1, 2, 3, 4])));
}

#[test]
fn a_method_wakes_a_task_without_running_it() {
    let host = Host::new().with::<Desk>();
    let task = host.start(host.prepare::<Desk>("a").listen()).unwrap();
    host.grain::<Desk>("a").ring(7).unwrap();
    assert_eq!(log(&host), ["rung"]);
    assert_eq!(task.result(), Some(Ok(7)));
    assert_eq!(log(&host), ["rung", "heard"]);
}

#[test]
fn tasks_share_a_mutex_across_their_waits() {
    let host = Host::new().with::<Desk>();
    for name in ["x", "y"] {
        host.start(host.prepare::<Desk>("a").exclusive(name.into())).unwrap();
    }
    host.advance(2 * SECOND);
    assert_eq!(log(&host), ["x enters", "x leaves", "y enters", "y leaves"]);
}

#[test]
fn a_condition_that_uses_the_handle_fails_in_the_tasks_own_step() {
    let host = Host::new().with::<Desk>();
    let error = host.start(host.prepare::<Desk>("a").impure()).unwrap_err();
    assert!(error.to_string().contains("used outside that task"), "{error}");
}
