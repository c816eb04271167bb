//! `granary authority`: who can let hosts into a cluster.

use clap::{Args, Subcommand};
use granary_api::cluster::Rotated;
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::{Failure, Target};

/// Rotate the cluster's certificate authority
#[derive(Args, Debug)]
pub(crate) struct Authority {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Switch to a new certificate authority, revoking the old one and the certificates of removed hosts
    Rotate(Rotate),
}

#[derive(Args, Debug)]
struct Rotate {
    #[command(flatten)]
    target: Target,
}

impl Authority {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Verb::Rotate(Rotate { target }) = self.verb;
        let answer = Client::new(&target).send(Method::POST, "/v1/cluster/rotate", Vec::new())?;
        let hosts = answer.read::<Rotated>()?.hosts;
        out!("rotated the certificate authority; hosts that trust it: {hosts}");
        Ok(())
    }
}
