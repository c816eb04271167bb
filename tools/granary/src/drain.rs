//! `granary drain`: migrates everything off a host, so that it can be stopped for good.

use std::time::{Duration, Instant};

use clap::Args;
use granary_api::cluster::{Draining, HostStatus};
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::progress::Progress;
use crate::{Failure, Target, units};

/// The pause between two looks at the drain.
const PAUSE: Duration = Duration::from_millis(500);

/// Move all grains and replicas off a host so that it can be stopped
#[derive(Args, Debug)]
pub(crate) struct Drain {
    /// How long to wait; draining continues after the timeout
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    wait: String,
    /// Stop a drain; a host that has already left restarts and joins again
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    target: Target,
}

impl Drain {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let wait = units::duration_of("--wait", &self.wait).map_err(Failure::Usage)?;
        let client = Client::new(&self.target);
        if self.cancel {
            return cancel(&client, wait);
        }
        client.send(Method::POST, "/v1/cluster/drain", Vec::new())?;
        let limit = Instant::now() + wait;
        let (progress, mut obstacle) = (Progress::new("draining"), None);
        while Instant::now() < limit {
            let view: HostStatus = client.get("/v1/cluster")?;
            let (grains, slots) = (view.cluster.as_ref().map(|it| it.activations), own_slots(&view));
            if (grains, slots) == (Some(0), Some(0)) {
                drop(progress);
                out!("drained: the host can be stopped");
                return Ok(());
            }
            let (grains, slots) = (grains.unwrap_or(0), slots.unwrap_or(0));
            obstacle = find_obstacle(&view);
            let waits = obstacle.as_ref().map(|it| format!("; {it}")).unwrap_or_default();
            progress.say(format!("draining: {grains} grains and {slots} slots left{waits}"));
            std::thread::sleep(PAUSE);
        }
        let advice = obstacle.unwrap_or_else(|| "run `granary drain` again to keep waiting".to_owned());
        Err(Failure::Refused(format!(
            "--wait expired and the host is still draining; {advice}"
        )))
    }
}

/// What a drain may be waiting for, and what to do about it.
fn find_obstacle(view: &HostStatus) -> Option<String> {
    let others = view.members.iter().filter(|member| member.host != view.host);
    let mut others = others.filter_map(|member| Some((&member.host, member.status.as_ref()?)));
    if !others.clone().any(|(_, it)| it.state == "alive") {
        return Some("no other host can take its replicas: add one, or run `granary drain --cancel`".to_owned());
    }
    let (host, status) = others.find(|(_, it)| it.in_configuration && (it.stalled.is_some() || it.state == "down"))?;
    let state = if status.stalled.is_some() { "stalled" } else { "down" };
    Some(format!("host {host} is {state}: see `granary status`"))
}

fn cancel(client: &Client, wait: Duration) -> Result<(), Failure> {
    let mut is_waiting = client
        .send(Method::DELETE, "/v1/cluster/drain", Vec::new())?
        .read::<Draining>()?
        .restarting;
    let limit = Instant::now() + wait;
    while is_waiting {
        if Instant::now() >= limit {
            return Err(Failure::Refused(
                "--wait expired before the host had joined again: see its log".to_owned(),
            ));
        }
        std::thread::sleep(PAUSE);
        let is_back = |view: HostStatus| {
            let own = view.members.into_iter().find(|member| member.host == view.host);
            own.and_then(|own| own.status)
                .is_some_and(|own| own.state == "alive" && own.in_configuration)
        };
        // The host may not respond while it restarts.
        is_waiting = !client.get("/v1/cluster").is_ok_and(is_back);
    }
    out!("the host is not draining, and takes grains again");
    Ok(())
}

/// Slots for which the host's disk may still be read.
fn own_slots(view: &HostStatus) -> Option<usize> {
    let own = view.members.iter().find(|member| member.host == view.host)?;
    own.status
        .as_ref()
        .map(|status| status.slots + status.slots_handing_over)
}
