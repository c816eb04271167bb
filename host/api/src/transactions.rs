//! `POST /v1/cluster/settle`.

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
