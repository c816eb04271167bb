//! The CPU time of a job in a long and a short queue.

use std::time::Duration;

use super::call_cost::cpu_ratio;
use super::tasks::{COMPLETED, until};
use super::{Effort, Found};
use crate::host::Server;
use crate::{Outcome, cpu_time};

const BAR: f64 = 2.0;
const JOBS_PER_CALL: usize = 10;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let case = "CPU time of a job in a queue of 10,000, against one of 10".to_owned();
    let row = cpu_ratio(case, BAR, [10_000, 10], |length| {
        let server = Server::granary(&["queue"])?;
        for _ in 0..length / JOBS_PER_CALL {
            server.request(
                "POST",
                "/v1/grains/queue/a/fill",
                format!("[{JOBS_PER_CALL}]").as_bytes(),
            )?;
        }
        let unfinished = || Ok(server.metric("granary_tasks_started_total")? - server.metric(COMPLETED)?);
        // The others are on their way, as messages.
        until("jobs are in the queue", length * 7 / 10, unfinished)?;
        let (before, completed) = (cpu_time::total_us(&[server.pid()])?, server.metric(COMPLETED)?);
        std::thread::sleep(Duration::from_secs_f64(effort.seconds()));
        Ok((cpu_time::total_us(&[server.pid()])? - before) / (server.metric(COMPLETED)? - completed))
    })?;
    Ok(Found {
        rows: vec![row],
        notes: Vec::new(),
    })
}
