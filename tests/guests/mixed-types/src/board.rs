//! Cards, and read methods that combine other grains, lookups and counts.

use granary_sdk::prelude::*;

/// The note at which [`Board::along`] traps.
const UNLUCKY: i64 = 13;

/// A card, or a grain that only reads cards.
#[derive(Default, Serialize, Deserialize)]
pub struct Board {
    status: Option<String>,
    /// Not in the row, so a page has to ask the card for it.
    note: i64,
}

/// The row of a card that has a status.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Row {
    status: String,
}

/// The cards with one status.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Column {
    count: u32,
    /// The keys and notes of the first ones.
    cards: Vec<(String, i64)>,
}

#[grain]
impl Board {
    /// The card's status.
    #[row(index(by_status(status)))]
    pub fn row(&self) -> Option<Row> {
        self.status.clone().map(|status| Row { status })
    }

    /// Replaces the card.
    pub fn set(&mut self, status: Option<String>, note: i64) {
        (self.status, self.note) = (status, note);
    }

    /// Exchanges this card with another, in one transaction.
    pub fn swap(&mut self, ctx: &Context, key: String) -> Result<(), CallError> {
        let other = ctx.grain::<Self>(key);
        let (row, note) = (other.status()?, other.note()?);
        other.set(self.status.take(), self.note)?;
        self.set(row, note);
        Ok(())
    }

    /// The status.
    #[read]
    pub fn status(&self) -> Option<String> {
        self.status.clone()
    }

    /// The note.
    #[read]
    pub fn note(&self) -> i64 {
        self.note
    }

    /// The note, or what it was a while ago.
    #[read(stale_ms = 60_000)]
    pub fn cached_note(&self) -> i64 {
        self.note
    }

    /// A count, a list and a field of each listed grain.
    #[read]
    #[users]
    pub fn column(&self, ctx: &Context, status: String, limit: usize) -> Result<Column, CallError> {
        let lookup = ctx.find::<Self>().by_status().equals(status);
        let (count, rows) = (lookup.count()?.count, lookup.limit(limit).page()?.rows);
        let calls = Vec::from_iter(rows.iter().map(|it| ctx.prepare::<Self>(&it.key).cached_note()));
        let cards = rows.into_iter().zip(ctx.all(calls));
        let cards = cards.map(|(found, note)| Ok((found.key, note?)));
        Ok(Column {
            count,
            cards: cards.collect::<Result<_, CallError>>()?,
        })
    }

    /// The note of the last card of a path. It fails if that is negative, and traps if it is 13.
    #[read]
    pub fn along(&self, ctx: &Context, path: Vec<String>) -> Result<i64, String> {
        if let Some((next, rest)) = path.split_first() {
            let note = ctx.grain::<Self>(next).along(rest.to_vec());
            return note.map_err(|_| "no note".to_owned());
        }
        assert_ne!(self.note, UNLUCKY);
        (self.note >= 0)
            .then_some(self.note)
            .ok_or_else(|| "no note".to_owned())
    }

    /// Reads as many other cards as this one's note says, and counts so many statuses. Returns the sum of it all.
    #[read]
    #[users]
    pub fn sum(&self, ctx: &Context, statuses: u32) -> Result<i64, CallError> {
        let notes = (0..self.note).map(|at| ctx.grain::<Self>(format!("hidden{at}")).note());
        let count = |at| {
            Ok(ctx
                .find::<Self>()
                .by_status()
                .equals(format!("s{at}"))
                .count()?
                .count
                .into())
        };
        notes.chain((0..statuses).map(count)).sum()
    }

    /// The JSON that a read method of any type returns, or nothing if the call fails.
    #[read]
    #[non_atomic]
    pub fn ask(&self, ctx: &Context, kind: String, method: String, args: String) -> Option<String> {
        String::from_utf8(ctx.call_raw(&kind, "asked", &method, args.as_bytes()).ok()?).ok()
    }
}
