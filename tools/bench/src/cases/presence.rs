//! Presence: heartbeats to sessions, each of which tells a player (`examples/presence-session`,
//! `examples/presence-player`).

use super::compared::Compared;
use super::throughput::timed;
use super::{Effort, Found};
use crate::Outcome;
use crate::host::Server;
use crate::load::{self, Call};
use crate::table::{Row, thousands};

pub(crate) const SESSIONS: usize = 1000;
const PLAYERS_EACH: usize = 8;
/// The least heartbeats a second, on two cores that the generator shares.
const BAR: f64 = 16_000.0;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let (server, call) = start()?;
    let (limit, add) = (Server::reference()?, Call::add("counter", "key-"));
    let run = |server, call| load::run(&timed(effort, server, call, 64, SESSIONS));
    let compared = Compared::measure(effort, || run(&server, &call), || run(&limit, &add))?;
    let row = Row {
        case: "Presence, heartbeats of two calls, relaxed".into(),
        ours: compared.ours.text(),
        against: compared.other.text(),
        ratio: compared.percent(),
        bar: format!(">= {}/s", thousands(BAR)),
        holds: Some(compared.ours.rate >= BAR),
    };
    Ok(Found {
        rows: vec![row],
        notes: Vec::new(),
    })
}

/// Starts a host whose sessions exist, and returns it with a heartbeat.
pub(crate) fn start() -> Outcome<(Server, Call)> {
    let server = Server::granary(&["presence-player", "presence-session"])?;
    let call = Call {
        root: load::GRAINS,
        grain_type: "presence-session",
        method: "heartbeat",
        prefix: "session-".into(),
        body: |session, number| {
            // One call in so many is for the same session, so the player has to depend on the whole number.
            let player = session * PLAYERS_EACH + number.wrapping_mul(0x9e37_79b9) / 1024 % PLAYERS_EACH;
            format!("[\"player-{player}\",{}]", number % 1000).into()
        },
    };
    // All players and sessions are in memory before the measurement.
    let players = Call {
        root: load::GRAINS,
        grain_type: "presence-player",
        method: "presence",
        prefix: "player-".into(),
        body: |_, _| "[]".into(),
    };
    load::touch(server.address(), &players, SESSIONS * PLAYERS_EACH)?;
    load::touch(server.address(), &call, SESSIONS)?;
    Ok((server, call))
}
