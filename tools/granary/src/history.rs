//! Earlier states.
use clap::Args;
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct When {
    /// Use the state after this commit
    #[arg(long, value_name = "SEQ")]
    commit: Option<u64>,
}
impl When {
    pub(crate) fn query(&self) -> String {
        self.commit.map(|seq| format!("&commit={seq}")).unwrap_or_default()
    }
}
