//! The CPU time of a workflow in editions 3 and 2, and that of a job in a long and a short queue.

use std::time::Duration;

use super::call_cost::cpu_ratio;
use super::tasks::{COMPLETED, until};
use super::{Effort, Found};
use crate::host::Server;
use crate::load::{self, Call};
use crate::{Outcome, cpu_time};

const BAR_EDITION: f64 = 1.1;
const BAR_QUEUE: f64 = 2.0;
const RUNS: usize = 2000;
const JOBS_PER_CALL: usize = 10;

/// Runs the workflow of the comparison with Restate.
pub(super) fn editions(effort: Effort) -> Outcome<Found> {
    let start = |workflow: &str| -> Outcome<_> {
        let server = Server::bare(&[])?;
        server.deploy_script("script")?;
        server.deploy_as(workflow, "flow")?;
        Ok(server)
    };
    let (ours, other, mut round) = (start("script/.granary/modules/flow")?, start("script/flow-2")?, 0);
    let case = "CPU time of a workflow in edition 3, against edition 2".to_owned();
    let row = cpu_ratio(case, BAR_EDITION, [&ours, &other], |server| {
        round += 1;
        let run = Call {
            method: "run",
            ..Call::add("flow", &format!("{round}-"))
        };
        let before = cpu_time::total_us(&[server.pid()])?;
        let calls = load::touch(server.address(), &run, effort.of(RUNS))?.calls();
        // The last acknowledgements follow the results.
        std::thread::sleep(Duration::from_secs(2));
        Ok((cpu_time::total_us(&[server.pid()])? - before) / calls)
    })?;
    Ok(Found {
        rows: vec![row],
        notes: Vec::new(),
    })
}

pub(super) fn queue(effort: Effort) -> Outcome<Found> {
    let case = "CPU time of a job in a queue of 10,000, against one of 10".to_owned();
    let row = cpu_ratio(case, BAR_QUEUE, [10_000, 10], |length| {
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
