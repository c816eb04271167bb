//! Passes events on to this host's activations.
//!
//! Each commit releases replies, which is work for each call. A round with many of them hands them to the workers together.
//! They may then arrive in any order, which does no harm because each names a prefix of its grain's commits.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use granary_core::id::{GrainId, Seq};
use granary_core::message::Token;
use granary_protocol::cluster::{ActivationEvent, Opened};
use tokio::sync::oneshot;

use crate::commands::{ActivationListener, OpenError};

/// So few commits are cheaper to deliver than a task that does it.
const INLINE_COMMITS: usize = 2;
/// The commits of one task, so that several workers can share a large round.
const COMMITS_PER_TASK: usize = 64;

pub(super) type OpenReply = oneshot::Sender<Result<Opened, OpenError>>;

/// The activations of this host, each from the request to open it until its end.
#[derive(Default)]
pub(super) struct Listeners {
    entries: HashMap<Token, Entry, RandomState>,
    committed: Vec<(Arc<dyn ActivationListener>, Seq)>,
}

struct Entry {
    grain: GrainId,
    listener: Arc<dyn ActivationListener>,
    reply: Option<OpenReply>,
    /// The last commit, if the listener may not have heard of it yet.
    undelivered: Option<Seq>,
}

impl Listeners {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn insert(
        &mut self,
        token: Token,
        grain: GrainId,
        listener: Arc<dyn ActivationListener>,
        reply: OpenReply,
    ) {
        let entry = Entry {
            grain,
            listener,
            reply: Some(reply),
            undelivered: None,
        };
        self.entries.insert(token, entry);
    }

    pub(super) fn remove(&mut self, token: Token) {
        self.entries.remove(&token);
    }

    /// The grain of an activation that is being opened, and who waits for that.
    pub(super) fn take_reply(&mut self, token: Token) -> Option<(GrainId, OpenReply)> {
        let entry = self.entries.get_mut(&token)?;
        Some((entry.grain, entry.reply.take()?))
    }

    pub(super) fn tell(&mut self, token: Token, event: ActivationEvent) {
        let Some(entry) = self.entries.get_mut(&token) else {
            return;
        };
        if let ActivationEvent::Committed(seq) = event {
            entry.undelivered = Some(seq);
            return self.committed.push((entry.listener.clone(), seq));
        }
        // An activation that ends must know all its commits first, or it would report their calls as in doubt.
        if let Some(seq) = entry.undelivered.take() {
            entry.listener.clone().on_event(ActivationEvent::Committed(seq));
        }
        entry.listener.clone().on_event(event);
    }

    /// Delivers the round's commits. Call it in the context of the workers' runtime.
    pub(super) fn flush(&mut self) {
        if self.committed.len() <= INLINE_COMMITS {
            return deliver(self.committed.drain(..));
        }
        let mut committed = self.committed.drain(..);
        while committed.len() > 0 {
            let share: Vec<_> = committed.by_ref().take(COMMITS_PER_TASK).collect();
            tokio::spawn(granary_base::threads::task("commits", async move { deliver(share) }));
        }
    }
}

fn deliver(committed: impl IntoIterator<Item = (Arc<dyn ActivationListener>, Seq)>) {
    for (listener, seq) in committed {
        listener.on_event(ActivationEvent::Committed(seq));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Default)]
    struct Heard(Mutex<Vec<ActivationEvent>>);

    impl ActivationListener for Heard {
        fn on_event(self: Arc<Self>, event: ActivationEvent) {
            self.0.lock().unwrap().push(event);
        }
    }

    #[tokio::test]
    async fn the_end_of_an_activation_does_not_overtake_its_commits() {
        let (mut listeners, heard) = (Listeners::default(), Arc::new(Heard::default()));
        listeners.insert(Token(1), GrainId([1; 16]), heard.clone(), oneshot::channel().0);
        let commits = [1, 2, 3].map(|seq| ActivationEvent::Committed(Seq(seq)));
        for event in commits {
            listeners.tell(Token(1), event);
        }
        listeners.flush();
        listeners.tell(Token(1), ActivationEvent::Over);
        assert_eq!(
            std::mem::take(&mut *heard.0.lock().unwrap()),
            [commits[2], ActivationEvent::Over]
        );
        tokio::task::yield_now().await;
        assert_eq!(*heard.0.lock().unwrap(), commits);
    }
}
