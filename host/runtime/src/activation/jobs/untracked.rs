//! A guest whose memory is not going to be committed, such as a copy or that of a stateless type.

use std::sync::Arc;

use granary_core::guest::wit::tasks::Step;
use granary_core::guest::{Answer, TurnFailure, TurnHost};
use granary_grain::earlier;
use granary_grain::environment::{Guest, Stepped};
use granary_wasm::Instance;

/// An instance whose changes nobody asks for.
pub(in crate::activation) struct Untracked<'a>(pub(in crate::activation) &'a mut Instance);

impl Guest for Untracked<'_> {
    fn call(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        method: &str,
        args: &[u8],
    ) -> impl Future<Output = Result<Answer, TurnFailure>> {
        self.0.call(host, key, request_id, method, args)
    }

    async fn step(&mut self, host: Arc<dyn TurnHost>, key: &str, id: &str, step: Step) -> Result<Stepped, TurnFailure> {
        match self.0.module().imports_tasks() {
            true => self.0.step(host, key, id, step).await,
            false => earlier::tasks::step(self, host, key, id, step).await,
        }
    }
}
