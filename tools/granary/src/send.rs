//! `granary send`: one durable message from the command line.

use std::time::Duration;

use clap::Args;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::Client;
use crate::{Failure, Target, call, units};

/// Send a durable message to a grain without waiting for it to run
#[derive(Args, Debug)]
pub(crate) struct Send {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Method to call
    method: String,
    /// `name=value` pairs (text for a string parameter, otherwise JSON), one JSON object or array, or `-` to read JSON from stdin
    arguments: Vec<String>,
    /// Deliver the message after this time, for example 5s or 2h
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    delay: Option<Duration>,
    /// Repeating the command with the same key sends the message only once
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Send {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut client = Client::new(&self.target);
        let method = || call::described(&client, self.grain.parts().0, &self.method);
        let body = call::body(&self.arguments, method).map_err(Failure::Usage)?;
        let mut path = format!("/v1/send/{}/{}", self.grain.segments(), segment(&self.method));
        if let Some(delay) = self.delay {
            path += &format!("?delay={}ms", delay.as_millis());
        }
        client.idempotency_key = self.idempotency_key;
        client.send(Method::POST, &path, body).map(drop)
    }
}
