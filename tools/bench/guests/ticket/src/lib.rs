//! The type `ticket`, whose row has 200 bytes of JSON and two indexes. With the feature `plain`, this is
//! `ticket-plain`, whose `row` is an ordinary read.

use granary_sdk::prelude::*;

/// Ranks are spread evenly from this number to twice as much, so all have the same length.
const LOWEST_RANK: u64 = 1_000_000_000;
/// Fills the row up to 200 bytes.
const TITLE_BYTES: usize = 134;

/// A ticket, which is its own row.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Ticket {
    owner: String,
    rank: u64,
    amount: u64,
    title: String,
}

#[cfg(not(feature = "plain"))]
#[grain(name = "ticket")]
impl Ticket {
    /// The whole ticket.
    #[row(index(by_owner(owner)), index(by_rank(rank)))]
    pub fn row(&self) -> Ticket {
        self.clone()
    }

    /// Derives all fields from `number`. The amount is `100 + number % 900`.
    pub fn open(&mut self, number: u64) {
        *self = numbered(number);
    }

    /// Moves the ticket to another random rank, and returns it.
    pub fn rerank(&mut self, number: u64) -> u64 {
        self.rank = random_rank(self.rank ^ (number << 32));
        self.rank
    }

    /// Moves the ticket behind all that have been postponed less often.
    pub fn postpone(&mut self, _number: u64) {
        self.rank += LOWEST_RANK;
    }

    /// The benchmark of deploys edits this text in the module. It is long, so that the compiler keeps it in one piece.
    #[read]
    pub fn greeting(&self) -> String {
        "Thank you for your message. This ticket is being served by the old method.".to_owned()
    }

    /// The rank.
    #[read]
    pub fn rank(&self) -> u64 {
        self.rank
    }
}

#[cfg(feature = "plain")]
#[grain(name = "ticket-plain")]
impl Ticket {
    /// The whole ticket.
    #[read]
    pub fn row(&self) -> Ticket {
        self.clone()
    }

    /// Derives all fields from `number`. The amount is `100 + number % 900`.
    pub fn open(&mut self, number: u64) {
        *self = numbered(number);
    }

    /// Moves the ticket to another random rank, and returns it.
    pub fn rerank(&mut self, number: u64) -> u64 {
        self.rank = random_rank(self.rank ^ (number << 32));
        self.rank
    }

    /// The rank.
    #[read]
    pub fn rank(&self) -> u64 {
        self.rank
    }
}

fn numbered(number: u64) -> Ticket {
    let mut bits = mix(number);
    let (owner, rank) = (format!("owner-{:06}", bits % 1_000_000), random_rank(bits));
    // Random letters, because storage would compress a constant text to nothing.
    let letters = (0..TITLE_BYTES).map(|_| {
        bits = mix(bits);
        char::from(b'a' + (bits % 26) as u8)
    });
    Ticket {
        owner,
        rank,
        amount: 100 + number % 900,
        title: letters.collect(),
    }
}

fn random_rank(seed: u64) -> u64 {
    LOWEST_RANK + mix(seed) % LOWEST_RANK
}

/// One step of SplitMix64.
fn mix(bits: u64) -> u64 {
    let bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

granary_sdk::export!(Ticket);
