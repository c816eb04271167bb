//! `granary settle`: ends a prepared transaction in one grain by hand.

use clap::{Args, ValueEnum};
use granary_api::transactions::{SettleRequest, Settled};
use ureq::http::Method;

use crate::address::Address;
use crate::client::Client;
use crate::output::{note, out};
use crate::{Failure, Target, escape};

/// Commit or abort the intent of a grain whose transaction has lost its root
#[derive(Args, Debug)]
pub(crate) struct Settle {
    /// Address of the held grain, as TYPE/KEY
    grain: Address,
    /// Transaction ID, as shown by `granary inspect`
    transaction: String,
    /// Whether to apply or discard the changes. Choose the same for every grain of the transaction
    outcome: Outcome,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Outcome {
    Commit,
    Abort,
}

impl Settle {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (kind, key) = self.grain.parts();
        let request = SettleRequest {
            r#type: kind.to_owned(),
            key: key.to_owned(),
            transaction: self.transaction,
            commit: self.outcome == Outcome::Commit,
        };
        let settled: Settled = Client::new(&self.target).submit(Method::POST, "/v1/cluster/settle", &request)?;
        note!("the root did not answer: {}", escape::line(&settled.root_error));
        let outcome = if settled.committed { "committed" } else { "aborted" };
        out!("{outcome}; settle the transaction's other grains in the same way");
        Ok(())
    }
}
