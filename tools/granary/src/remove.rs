//! `granary remove` and `granary recover`: take hosts that are down out of their cluster.

use std::time::{Duration, Instant};

use clap::Args;
use granary_api::cluster::{HostStatus, Member, RecoverRequest, Removed};
use serde_json::json;
use ureq::http::Method;

use crate::client::Client;
use crate::output::{confirms, counted, out};
use crate::progress::Progress;
use crate::{Failure, Target, units};

const PAUSE: Duration = Duration::from_secs(1);

/// Remove a host that is down, and rebuild its replicas on the others
#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// The host's ID, from `granary status`
    #[arg(id = "id", value_name = "HOST")]
    host: String,
    /// How long to wait for the replicas
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    wait: String,
    #[command(flatten)]
    target: Target,
}

/// Give up the disks of all hosts that are down, and serve their slots from the last replica
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// Do not ask, although acknowledged writes may be lost
    #[arg(long)]
    yes: bool,
    /// How long to wait for the replicas
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    wait: String,
    #[command(flatten)]
    target: Target,
}

impl Remove {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let wait = units::duration_of("--wait", &self.wait).map_err(Failure::Usage)?;
        let client = Client::new(&self.target);
        let view: HostStatus = client.get("/v1/cluster")?;
        let Some(Member { host, .. }) = view.members.iter().find(|member| member.host == self.host) else {
            let host = self.host.escape_debug();
            return Err(Failure::Refused(format!(
                "the cluster has no host `{host}`: see `granary status`. To delete a grain or a type, use `granary rm`"
            )));
        };
        repeat(
            &client,
            (Method::DELETE, &format!("/v1/cluster/hosts/{host}"), Vec::new()),
            wait,
        )?;
        let is_left =
            |member: &&Member| member.host != *host && member.status.as_ref().is_some_and(|it| it.in_configuration);
        match view.members.iter().filter(is_left).count() {
            3.. => out!("removed host {host}; its replicas are rebuilt"),
            left => out!(
                "removed host {host}. With {} left, the cluster cannot survive another failure: add a host",
                counted(left as u64, "host")
            ),
        }
        Ok(())
    }
}

impl Recover {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let wait = units::duration_of("--wait", &self.wait).map_err(Failure::Usage)?;
        let client = Client::new(&self.target);
        let view: HostStatus = client.get("/v1/cluster")?;
        let is_down = |member: &&Member| {
            let has_slots = member
                .status
                .as_ref()
                .filter(|it| it.in_configuration || it.slots_handing_over > 0);
            has_slots.is_some_and(|status| ["down", "left"].contains(&status.state.as_str()))
        };
        let down: Vec<&Member> = view.members.iter().filter(is_down).collect();
        if down.is_empty() {
            return Err(Failure::Refused(
                "no host with replicas is down, so there is nothing to recover".to_owned(),
            ));
        }
        for member in &down {
            let slots = member.status.as_ref().map_or(0, |status| status.slots_needed);
            let address = member.address.as_deref().unwrap_or("an unknown address");
            out!(
                "host {} at {address} is down; {slots} slots are waiting for its disk",
                member.host
            );
        }
        out!("Writes that only these hosts have stored will be lost. If they are merely cut off, two clusters result.");
        if !self.yes && !confirms("Are these hosts stopped for good?") {
            let what = "nothing was changed: start the hosts, or run `granary recover --yes` if their disks are lost";
            return Err(Failure::Refused(what.to_owned()));
        }
        let request = RecoverRequest {
            hosts: down.iter().map(|member| member.host.clone()).collect(),
            accept_data_loss: true,
        };
        repeat(
            &client,
            (
                Method::POST,
                "/v1/cluster/recover",
                json!(request).to_string().into_bytes(),
            ),
            wait,
        )?;
        out!("recovered: all slots have a quorum, and the lost hosts are refused from now on");
        if let count @ 1.. = view.disk.damaged_grains as u64 {
            out!(
                "this host has {}, which `granary status` lists: restore or delete them here",
                counted(count, "damaged grain")
            );
        }
        Ok(())
    }
}

/// Sends the request until the hosts are gone.
fn repeat(client: &Client, (method, path, body): (Method, &str, Vec<u8>), wait: Duration) -> Result<(), Failure> {
    let (limit, progress) = (Instant::now() + wait, Progress::new("removing"));
    while !client
        .send(method.clone(), path, body.clone())?
        .read::<Removed>()?
        .removed
    {
        if Instant::now() >= limit {
            let what =
                "--wait expired before the replicas were rebuilt: run the command again, or see `granary status`";
            return Err(Failure::Refused(what.to_owned()));
        }
        progress.say("waiting for the replicas to be rebuilt".to_owned());
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
