//! Passes the generated interfaces of `wit/` to their features, and notes what each result means for the turn.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::{blobs, cancellation, rows, sockets, tokens, urls, webhooks};
use granary_core::guest::{Answering, GuestCallError};

use super::Imports;
use crate::blobs::functions as files;
use crate::rows::functions as indexes;
use crate::sockets::functions as table;
use crate::staged::TurnEffects;
use crate::tasks::{functions as tasks, single_use};
use crate::turn::scope::Scope;
use crate::waiting::before;
use crate::webhooks::functions as deliveries;

type Answered<T> = Result<T, GuestCallError>;

impl Imports {
    fn with_effects<T>(
        &self,
        name: &str,
        work: impl FnOnce(&Scope, &mut TurnEffects) -> Result<T, CallFailure>,
    ) -> Result<T, CallFailure> {
        let contract = &self.scope.running.contract;
        if !contract.serves_http && contract.tasks.is_none() {
            let detail = format!("`{name}` needs a type with an HTTP handler or a task");
            return Err(CallFailure::before(Code::EffectNotAllowed, detail));
        }
        work(&self.scope, &mut *self.staged()?)
    }

    /// Runs a function that is an effect.
    fn change<T>(
        &self,
        name: &str,
        work: impl FnOnce(&Scope, &mut TurnEffects) -> Result<T, CallFailure>,
    ) -> Answered<T> {
        let result = self.with_effects(name, |scope, effects| {
            scope.check_commits()?;
            work(scope, effects)
        });
        Ok(self.observed(result)?)
    }

    /// The result of a function that is no effect, so that its success does not hide the failure of an earlier call.
    pub(super) fn looked<T>(&self, result: Result<T, CallFailure>) -> Answered<T> {
        Ok(result.or_else(|failure| self.observed(Err(failure)))?)
    }

    /// Runs a function that waits for other hosts.
    async fn wait<T>(&self, work: impl Future<Output = Result<T, CallFailure>>) -> Result<T, CallFailure> {
        self.may_call().await?;
        work.await
    }

    /// The result of such a function, under the rules of a call that reads.
    fn called<T>(&self, result: Result<T, CallFailure>) -> Answered<T> {
        let result = result.inspect_err(|failure| self.note_in_transaction(failure));
        self.for_guest(vec![(result, false)]).remove(0)
    }

    /// Runs a lookup or a count. It changes nothing, so its success does not hide the failure of an earlier call.
    async fn look_up<T>(&self, work: impl Future<Output = Result<T, CallFailure>>) -> Answered<T> {
        self.wait(work).await.or_else(|failure| self.called(Err(failure)))
    }
}

impl sockets::Host for Imports {
    fn accept(&self, offer: String, state: String) -> Answered<String> {
        self.change("sockets.accept", |scope, effects| {
            table::accept(scope, effects, &offer, &state)
        })
    }

    fn send(&self, message: sockets::Message) -> Answered<()> {
        self.change("sockets.send", |_, effects| table::send(effects, &message))
    }

    fn close(&self, id: String, code: u16, reason: String) -> Answered<()> {
        self.change("sockets.close", |_, effects| table::close(effects, &id, code, &reason))
    }

    fn set_state(&self, id: String, state: String) -> Answered<()> {
        self.change("sockets.set-state", |scope, effects| {
            table::set_state(scope, effects, &id, &state)
        })
    }

    fn get(&self, id: String) -> Answered<Option<sockets::Socket>> {
        self.looked(self.with_effects("sockets.get", |_, effects| table::get(effects, &id)))
    }

    fn list_open(&self) -> Answered<Vec<String>> {
        self.looked(self.with_effects("sockets.list-open", |_, effects| Ok(table::list_open(effects))))
    }
}

impl webhooks::Host for Imports {
    fn begin(&self, id: String, keep_ms: u64) -> Answered<webhooks::Progress> {
        self.change("webhooks.begin", |scope, effects| {
            deliveries::begin(scope, effects, id, keep_ms)
        })
    }

    fn end(&self, id: String, keep_ms: u64, is_done: bool) -> Answered<()> {
        self.change("webhooks.end", |scope, effects| {
            deliveries::end(scope, effects, id, keep_ms, is_done)
        })
    }
}

impl cancellation::Host for Imports {
    fn cancel(&self, grain_type: String, key: String, task: Option<String>) -> Answering<'_, ()> {
        Box::pin(async move {
            let sent = async {
                self.scope.check_commits()?;
                let message = tasks::cancellation(&self.scope, grain_type, key, task).await?;
                self.staged()?.send(message.into(), 0, self.scope.env.wall_ms())
            };
            Ok(self.observed(sent.await)?)
        })
    }
}

impl urls::Host for Imports {
    fn create(&self) -> Answered<String> {
        self.change("urls.create", |scope, effects| single_use::create(scope, effects))
    }
}

impl tokens::Host for Imports {
    fn issue(&self, grant: tokens::Grant) -> Answered<String> {
        self.looked(self.scope.config().issue_token(grant))
    }

    fn revoke(&self, revocation: tokens::Revocation) -> Answering<'_, ()> {
        let revoke = async {
            // A revocation takes effect at once, like a call of another grain.
            if !self.scope.may_commit {
                let detail = "a read method cannot revoke tokens";
                return Err(CallFailure::before(Code::EffectNotAllowed, detail));
            }
            self.scope.config().revoke_tokens(revocation).await
        };
        Box::pin(async { self.called(self.wait(revoke).await) })
    }
}

impl rows::Host for Imports {
    fn find(&self, grain_type: String, lookup: rows::Lookup) -> Answering<'_, rows::Page> {
        Box::pin(async move {
            let seen = self.calls().seen;
            let find = async { indexes::find(&self.scope, &grain_type, lookup.try_into()?, seen).await };
            Ok(self.look_up(find).await?.into())
        })
    }

    fn count(&self, grain_type: String, lookup: rows::Lookup) -> Answering<'_, rows::Tally> {
        Box::pin(async move {
            let seen = self.calls().seen;
            let count = async { indexes::count(&self.scope, &grain_type, lookup.try_into()?, seen).await };
            Ok(self.look_up(count).await?.into())
        })
    }

    fn claim(&self, grain_type: String, index: String, values: Vec<String>) -> Answering<'_, ()> {
        Box::pin(async move {
            let claim = indexes::claim(&self.scope, &grain_type, &index, &values);
            self.called(self.wait(claim).await)
        })
    }
}

impl Imports {
    fn read_blobs<T>(&self, work: impl FnOnce(&TurnEffects) -> Result<T, CallFailure>) -> Answered<T> {
        self.looked(files::check_access(&self.scope, false).and_then(|()| work(&*self.staged()?)))
    }

    fn change_blobs<T>(&self, work: impl FnOnce(&mut TurnEffects) -> Result<T, CallFailure>) -> Answered<T> {
        Ok(self.observed(files::check_access(&self.scope, true).and_then(|()| work(&mut *self.staged()?)))?)
    }
}

impl blobs::Host for Imports {
    fn put(&self, name: String, contents: Vec<u8>, content_type: String) -> Answered<blobs::Info> {
        self.change_blobs(|effects| files::put(&self.scope, effects, (&name, contents, &content_type)))
    }

    fn get(&self, name: String, offset: u64, length: Option<u64>) -> Answering<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let Some(found) = self.read_blobs(|effects| Ok(effects.blob(&name)))? else {
                return Ok(None);
            };
            let env = &*self.scope.env;
            let read = async { files::get(&*env.blob_store()?, (env.name(), &found), offset, length).await };
            let late = || {
                Err(CallFailure::before(
                    Code::Overloaded,
                    "the blob store has not answered in time",
                ))
            };
            let read = before(env.sleep(env.time_left(self.scope.callees_deadline())), read).await;
            self.looked(read.unwrap_or_else(late).map(Some))
        })
    }

    fn stat(&self, name: String) -> Answered<Option<blobs::Info>> {
        self.read_blobs(|effects| Ok(files::stat(effects, &name)))
    }

    fn entries(&self, prefix: String, after: String, limit: u32) -> Answered<Vec<blobs::Info>> {
        self.read_blobs(|effects| files::entries(effects, &prefix, &after, limit))
    }

    fn delete(&self, name: String) -> Answered<bool> {
        self.change_blobs(|effects| Ok(effects.delete_blob(&name)))
    }

    fn delete_all(&self, prefix: String) -> Answered<u32> {
        self.change_blobs(|effects| Ok(files::delete_all(effects, &prefix)))
    }

    fn room(&self) -> Answered<u64> {
        self.read_blobs(|effects| files::check_access(&self.scope, true).map(|()| effects.blob_room()))
    }

    fn upload_url(&self, upload: blobs::Upload) -> Answered<String> {
        self.change_blobs(|effects| files::upload_url(&self.scope, effects, &upload))
    }
}
