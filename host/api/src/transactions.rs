//! The transactions in a grain's status, and `POST /v1/cluster/settle`.
//!
//! Hosts also send the parts of a status to each other, so those cannot skip fields.

use crate::grains::GrainAddress;

responses! {
    /// The transaction that holds a grain.
    pub struct Holder {
        pub transaction: String,
        pub root: GrainAddress,
        pub method: String,
        pub held_ms: u64,
    }

    /// The stored changes of a prepared holder.
    pub struct Intent {
        pub since_ms: u64,
        pub bytes: u64,
    }

    /// The transactions that a root has committed and still remembers.
    pub struct Decisions {
        pub count: u64,
        pub first: Vec<Decision>,
    }

    pub struct Decision {
        pub transaction: String,
        pub participant_count: u64,
        /// The first few.
        pub participants: Vec<GrainAddress>,
    }
}

requests! {
    pub struct SettleRequest {
        pub r#type: String,
        pub key: String,
        pub transaction: String,
        /// Whether the intent is applied, or else discarded.
        pub commit: bool,
    }
}

reports! {
    pub struct Settled {
        pub committed: bool,
        /// Why the root could not be asked.
        pub root_error: String,
    }
}
