//! A guest for tests of unique IDs, of passed-on errors, and of the types behind the SDK's features.

use std::collections::BTreeMap;

use granary_sdk::prelude::*;
use rust_decimal::Decimal;
use uuid::Uuid;

/// Lines by their ID.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Invoice {
    pub id: Uuid,
    pub lines: BTreeMap<Uuid, Line>,
}

/// A value of each crate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    pub price: Decimal,
    pub ordered: chrono::DateTime<chrono::Utc>,
    pub due: jiff::Timestamp,
}

/// The error at the end of a chain of calls.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Refusal {
    #[status(409)]
    Closed,
}

/// Wraps a callee's error.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Wrapped {
    /// closed
    SameMessage,
    #[from]
    Call(CallError),
}

/// Has a conversion of its own, which `?` must keep using.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Converted {
    Refused,
    #[from]
    Call(CallError),
}

impl From<CallError<Refusal>> for Converted {
    fn from(_: CallError<Refusal>) -> Self {
        Self::Refused
    }
}

#[grain]
impl Invoice {
    fn activate(ctx: &Context) -> Self {
        Self {
            id: ctx.new_uuid(),
            lines: BTreeMap::new(),
        }
    }

    /// Adds a line and returns the total.
    pub fn add(
        &mut self,
        id: Uuid,
        price: Decimal,
        ordered: chrono::DateTime<chrono::Utc>,
        due: jiff::Timestamp,
    ) -> Decimal {
        self.lines.insert(id, Line { price, ordered, due });
        self.lines.values().map(|line| line.price).sum()
    }

    #[read]
    pub fn lines(&self) -> BTreeMap<Uuid, Line> {
        self.lines.clone()
    }

    /// A new ID. Reads store no reply, so a repeat runs again.
    #[read]
    pub fn id(&self, ctx: &Context) -> String {
        ctx.new_id()
    }

    /// Two IDs of this grain and of each in `chain`. Only a separate call has a key from which its callee's IDs derive.
    #[read]
    #[non_atomic]
    pub fn ids(&self, ctx: &Context, chain: Vec<String>) -> Result<Vec<String>, CallError> {
        let mut ids = vec![ctx.new_id(), ctx.new_uuid().to_string()];
        if let Some((next, rest)) = chain.split_first() {
            ids.extend(ctx.grain::<Invoice>(next).ids(rest.to_vec())?);
        }
        Ok(ids)
    }

    /// Adds a line with a new ID to another invoice, then traps.
    #[non_atomic]
    pub fn bill_and_trap(&mut self, ctx: &Context, to: String) {
        let (ordered, due) = Default::default();
        let total = ctx.grain::<Invoice>(to).add(ctx.new_uuid(), Decimal::ONE, ordered, due);
        panic!("billed: {total:?}");
    }

    pub fn refuse(&mut self) -> Result<(), Refusal> {
        Err(Refusal::Closed)
    }

    pub fn wrap(&mut self, ctx: &Context) -> Result<(), Wrapped> {
        Ok(ctx.grain::<Invoice>("refusing").refuse()?)
    }

    pub fn wrap_twice(&mut self, ctx: &Context) -> Result<(), Converted> {
        Ok(ctx.grain::<Invoice>("wrapping").wrap()?)
    }

    pub fn forward(&mut self, ctx: &Context) -> Result<(), CallError> {
        Ok(ctx.grain::<Invoice>("refusing").refuse()?)
    }

    pub fn forward_untyped(&mut self, ctx: &Context) -> Result<(), CallError> {
        ctx.run(Call::new("invoice", "forwarding", "forward", &[(); 0]))
    }

    pub fn convert(&mut self, ctx: &Context) -> Result<(), Converted> {
        Ok(ctx.grain::<Invoice>("refusing").refuse()?)
    }

    pub fn replace(&mut self, ctx: &Context) -> Result<(), Wrapped> {
        ctx.grain::<Invoice>("refusing")
            .refuse()
            .map_err(|_| Wrapped::SameMessage)
    }
}

granary_sdk::export!(Invoice);
