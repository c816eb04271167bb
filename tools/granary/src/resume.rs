//! `granary resume`: ends the pause of a restored cluster.

use clap::Args;
use granary_api::cluster::Resumed;
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::{Failure, Target};

/// Resume the schedules and outgoing HTTP of a restored cluster
#[derive(Args, Debug)]
pub(crate) struct Resume {
    #[command(flatten)]
    target: Target,
}

impl Resume {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let answer = Client::new(&self.target).send(Method::POST, "/v1/cluster/resume", Vec::new())?;
        match answer.read::<Resumed>()?.was_paused {
            true => out!("resumed schedules and outgoing HTTP"),
            false => out!("nothing was paused"),
        }
        Ok(())
    }
}
