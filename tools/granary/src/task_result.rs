//! Waits for a task's result, for `granary call` and `granary tasks wait`.

use std::time::Duration;

use granary_api::tasks::Task;
use ureq::http::{Method, StatusCode};

use crate::address::{Address, segment};
use crate::client::{Answer, Client};
use crate::dead_letters::address;
use crate::output::{Format, out};
use crate::progress::Progress;
use crate::{Failure, escape};

/// For how many attempts, a second apart, a host may be unavailable while a command waits for a task.
const ATTEMPTS: u32 = 60;

/// Waits for a task's result, also while its host restarts.
pub(crate) fn wait(client: &Client, grain: &Address, id: &str) -> Result<Answer, Failure> {
    let progress = Progress::new(format!("waiting for task {}", escape::key(id)));
    let (path, mut failures) = (format!("{}/result", path(grain, id)), 0);
    let mut is_paused = false;
    loop {
        // Only a hint, so a host that is away or a token without the scope `read` does not end the wait.
        if let Ok(task) = client.get::<Task>(&self::path(grain, id)) {
            let cause = task.error.filter(|_| task.state == "paused");
            if let Some(cause) = cause.as_ref().filter(|_| !is_paused) {
                let cause = escape::line(cause.lines().next().unwrap_or_default());
                progress.note(format_args!(
                    "task {} is paused until `granary tasks retry` or `kill`: {cause}",
                    escape::key(id)
                ));
            }
            is_paused = cause.is_some();
        }
        match client.answer(Method::GET, &path, Vec::new()) {
            Ok(answer) if answer.status != StatusCode::ACCEPTED => return Ok(answer),
            Ok(_) => failures = 0,
            Err(Failure::Unreachable(_)) if failures < ATTEMPTS => failures += 1,
            Err(Failure::Unreachable(why)) => {
                let (kind, key) = grain.parts();
                let again = format!("granary tasks wait {} {}", address(kind, key), escape::key(id));
                return Err(Failure::Unreachable(format!(
                    "{why}\nThe task continues: run `{again}`"
                )));
            }
            Err(failure) => return Err(failure),
        }
        // A host that is stopping answers at once.
        std::thread::sleep(Duration::from_millis(if failures == 0 { 50 } else { 1000 }));
    }
}

/// Prints the answer to a call, and fails if it is an error.
pub(crate) fn print_result(answer: &Answer, format: Format) -> Result<(), Failure> {
    // A value is JSON anyway. Whoever reads it by a program wants an error in the same form.
    if answer.status.is_success() || format.is_json() {
        out!("{}", answer.text);
    }
    match answer.status.is_success() {
        true => Ok(()),
        false => Err(answer.refusal()),
    }
}

pub(crate) fn path(grain: &Address, id: &str) -> String {
    format!("/v1/tasks/{}/{}", grain.segments(), segment(id))
}
