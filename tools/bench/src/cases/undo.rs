//! The CPU time of a call that fails again and again in a large grain, against that of a small call.

use super::{Effort, Found};
use crate::connection::Connection;
use crate::host::Server;
use crate::load::Call;
use crate::table::{Row, median};
use crate::{Outcome, cpu_time};

const BAR: f64 = 3.0;
/// Enough calls for the pages that filling has written to cool.
const WARM_UP: usize = 100;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let server = Server::granary(&["probe", "teller"])?;
    let size = 16 << 20;
    server.request(
        "POST",
        "/v1/grains/probe/large-0/fill",
        format!("[{size},7]").as_bytes(),
    )?;
    server.request(
        "POST",
        "/v1/grains/teller/large-0/run",
        format!(r#"[[{{"grow":{size}}}]]"#).as_bytes(),
    )?;
    let trap = Call {
        method: "trap_after_write",
        ..Call::add("probe", "large-")
    };
    let error = Call {
        method: "run",
        body: |_, _| r#"[[{"add":1},"fail"]]"#.into(),
        ..Call::add("teller", "large-")
    };
    Ok(Found {
        rows: vec![
            compare(effort, &server, "trap", &trap, 500)?,
            compare(effort, &server, "error", &error, 422)?,
        ],
        notes: Vec::new(),
    })
}

fn compare(effort: Effort, server: &Server, what: &str, failing: &Call, status: u16) -> Outcome<Row> {
    let (mut failures, mut adds, calls) = (Vec::new(), Vec::new(), effort.of(5_000));
    per_call_us(server, failing, status, WARM_UP)?;
    for _ in 0..effort.rounds() {
        failures.push(per_call_us(server, failing, status, calls)?);
        adds.push(per_call_us(server, &Call::add("probe", "small-"), 200, calls)?);
    }
    let (failure, add) = (median(failures), median(adds));
    Ok(Row {
        case: format!("CPU time of a repeated {what} in a grain of 16 MiB"),
        ours: format!("{failure:.1} µs"),
        against: format!("{add:.1} µs for a small add"),
        ratio: format!("{:.2}x", failure / add),
        bar: format!("<= {BAR}x"),
        holds: Some(failure <= BAR * add),
    })
}

/// The host's CPU time for each of so many calls on one connection, which must all get the `expected` status.
fn per_call_us(server: &Server, call: &Call, expected: u16, calls: usize) -> Outcome<f64> {
    let mut request = Vec::new();
    call.render(server.address(), 0, 0, &mut request);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut connection = runtime.block_on(Connection::open(server.address()))?;
    let before = cpu_time::total_us(&[server.pid()])?;
    for _ in 0..calls {
        let status = runtime.block_on(connection.status(&request))?;
        if status != expected {
            return Err(format!("`{}` got status {status} instead of {expected}", call.method).into());
        }
    }
    Ok((cpu_time::total_us(&[server.pid()])? - before) / calls as f64)
}
