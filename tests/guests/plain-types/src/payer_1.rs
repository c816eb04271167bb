//! A part of the type `payer` in edition 1, for the host's test of a rollback during retries.

use granary_sdk::prelude::*;

/// The same state as in `payer`.
#[derive(Default, Serialize, Deserialize)]
pub struct Payer {
    journal: Vec<String>,
    mode: String,
}

#[grain(name = "payer", edition = 1)]
impl Payer {
    /// A grain whose key starts with `member` charges `card`.
    fn activate(ctx: &Context) -> Result<Self, String> {
        if ctx.key().starts_with("member") {
            let charged = ctx.run(Call::<()>::new("payer", "card", "charge", &("paid",)));
            charged.map_err(|error| error.to_string())?;
        }
        Ok(Self::default())
    }

    /// Charges `fee` and `bank`. Its error names no cause, like those of modules from earlier releases.
    pub fn relay(&mut self, ctx: &Context) -> Result<(), String> {
        self.journal.push("relayed".into());
        let is_paid = |key| ctx.run(Call::<()>::new("payer", key, "charge", &("paid",))).is_ok();
        match ["fee", "bank"].into_iter().all(is_paid) {
            true => Ok(()),
            false => Err("not paid".into()),
        }
    }

    /// Notes a charge, unless the mode is `traps`.
    pub fn charge(&mut self, what: String) {
        assert!(self.mode != "traps", "asked to trap");
        self.journal.push(what);
    }

    /// Sets how `charge` ends.
    pub fn set_mode(&mut self, mode: String) {
        self.mode = mode;
    }

    /// What has taken effect, in order.
    #[read]
    pub fn journal(&self) -> Vec<String> {
        self.journal.clone()
    }
}
