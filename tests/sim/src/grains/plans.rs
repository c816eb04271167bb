//! The argument and the result of every method in a simulated transaction: a tree of calls to make, and what they have done.

use granary_core::id::GrainName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::releases::grain;

/// The accounts whose balances add up to zero.
pub(super) const ACCOUNTS: u64 = 4;

/// A grain that takes part in transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    Account(u64),
    /// An account without money, which is deleted and created again.
    Temporary,
    /// Likewise, but with the earlier rules of a stored module, and with a row.
    Member(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Method {
    Write,
    WriteSerializably,
    Read,
    /// A serializable read.
    Audit,
    /// A non-atomic method, each of whose calls is a request.
    Relay,
}

/// What a method does last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ending {
    Value,
    Error,
    Trap,
    Deletion,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) place: Place,
    pub(super) method: Method,
    /// The request's ID, for the first method of a transaction.
    pub(super) request: Option<u64>,
    /// What it gets from its caller's balance.
    pub(super) amount: i64,
    /// A member's new name.
    pub(super) name: Option<String>,
    /// The pause before each group of calls, and after the last.
    pub(super) pause_ms: u64,
    /// Groups of concurrent calls.
    pub(super) calls: Vec<Vec<Plan>>,
    pub(super) catches: bool,
    /// A request that it sends as a message.
    pub(super) message: Option<Box<Plan>>,
    pub(super) ending: Ending,
}

/// One write. Its stamp is higher than that of every write before it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Write {
    pub(super) place: Place,
    pub(super) stamp: u64,
    /// The stamp that it has replaced; 0 in a new grain.
    pub(super) previous: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) place: Place,
    pub(super) stamp: u64,
    /// The grain's last write that was known to be decided at that moment.
    pub(super) floor: u64,
    pub(super) balance: i64,
    pub(super) is_serializable: bool,
}

/// What a method and those of its calls that have succeeded have done.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    /// The requests that they have sent as messages.
    pub(super) sent: Vec<u64>,
    /// Whether one of them has caught a conflict or a transient failure.
    pub(super) has_caught_transient: bool,
    /// A stamp from the method's end.
    pub(super) ended: u64,
}

impl Place {
    pub(super) fn kind(self) -> &'static str {
        if matches!(self, Place::Member(_)) {
            "member"
        } else {
            "account"
        }
    }

    pub(super) fn key(self) -> String {
        match self {
            Place::Account(key) | Place::Member(key) => key.to_string(),
            Place::Temporary => "temporary".to_owned(),
        }
    }

    pub(super) fn grain(self) -> GrainName {
        grain(self.kind(), self.key())
    }

    /// Whether it is deleted only with its type.
    pub(super) fn is_lasting(self) -> bool {
        matches!(self, Place::Account(_))
    }
}

impl Method {
    pub(super) fn name(self) -> &'static str {
        match self {
            Method::Write => "write",
            Method::WriteSerializably => "write_serializably",
            Method::Read => "read",
            Method::Audit => "audit",
            Method::Relay => "relay",
        }
    }

    pub(super) fn is_read(self) -> bool {
        matches!(self, Method::Read | Method::Audit)
    }

    /// A plan without calls for an account.
    pub(super) fn on(self, account: u64) -> Plan {
        self.at(Place::Account(account))
    }

    pub(super) fn at(self, place: Place) -> Plan {
        Plan {
            place,
            method: self,
            request: None,
            amount: 0,
            name: None,
            pause_ms: 0,
            calls: Vec::new(),
            // A relay's error would commit.
            catches: self == Method::Relay,
            message: None,
            ending: Ending::Value,
        }
    }
}

impl Plan {
    pub(super) fn rename(member: u64, name: &str) -> Plan {
        Plan {
            name: Some(name.to_owned()),
            ..Method::Write.at(Place::Member(member))
        }
    }

    /// Reads all accounts, beginning with one.
    pub(super) fn audit(root: u64) -> Plan {
        Method::Audit
            .on(root)
            .then((1..ACCOUNTS).map(|at| Method::Read.on((root + at) % ACCOUNTS)))
    }

    /// Adds concurrent calls. Those that write move money.
    pub(super) fn then(mut self, calls: impl IntoIterator<Item = Plan>) -> Plan {
        let may_pay = self.place.is_lasting() && self.method != Method::Relay;
        let paid = |call: Plan| Plan {
            amount: i64::from(may_pay && call.place.is_lasting() && !call.method.is_read()),
            ..call
        };
        self.calls.push(calls.into_iter().map(paid).collect());
        self
    }

    pub(super) fn pausing(self, pause_ms: u64) -> Plan {
        Plan { pause_ms, ..self }
    }

    pub(super) fn args(&self) -> Value {
        json!([self])
    }
}

impl Outcome {
    pub(super) fn parse(result: &[u8]) -> Outcome {
        serde_json::from_slice(result).expect("a plan's result is an outcome")
    }
}
