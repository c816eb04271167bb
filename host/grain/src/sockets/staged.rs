//! What a running turn does to its grain's sockets. The rules are in `granary_core::system::sockets`.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::identity::Identity;
use granary_core::system::{Frame, Offer, SOCKET_TOPIC, Socket, SocketEvent, SocketId, SocketOutput, Sockets};

use crate::rules::Rule;
use crate::staged::TurnEffects;

/// Sockets per grain. Every image and full copy of the grain carries them, and a guest can list all at once.
const SOCKET_LIMIT: usize = 32_768;
/// Those of one user, or of one address without a user.
const USER_LIMIT: usize = SOCKET_LIMIT / 8;
/// Bytes of one socket's state.
const STATE_LIMIT: usize = 16 << 10;
/// Bytes of all sockets of a grain, with their states and their users' claims.
const BYTE_LIMIT: usize = 32 << 20;

impl TurnEffects {
    /// A socket, including this turn's changes.
    pub fn socket(&self, id: SocketId) -> Option<&Arc<Socket>> {
        match self.sockets.as_ref().and_then(|staged| staged.changed.get(&id)) {
            Some(changed) => changed.as_ref(),
            None => self.committed_sockets()?.all.get(&id),
        }
    }

    /// The open sockets, by ID.
    pub fn open_sockets(&self) -> BTreeSet<SocketId> {
        let committed = self.committed_sockets().into_iter().flat_map(|it| it.all.keys());
        let ids = committed.chain(self.sockets.iter().flat_map(|staged| staged.changed.keys()));
        ids.copied()
            .filter(|id| self.socket(*id).is_some_and(|it| it.is_open))
            .collect()
    }

    /// Accepts a connection of `caller`.
    pub fn accept_socket(&mut self, offer: Offer, caller: Identity, state: Arc<str>) -> Result<(), CallFailure> {
        if self.socket(offer.id).is_some() {
            let detail = "this request's WebSocket has already been accepted";
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let socket = Socket {
            claim: offer.claim,
            caller,
            state,
            is_open: true,
        };
        let (committed, added) = (self.committed_sockets(), self.sockets.as_ref().map_or(0, |it| it.added));
        let of_user = committed.zip(socket.user()).and_then(|(it, user)| it.by_user.get(user));
        let (count, bytes) = committed.map_or((added, 0), |it| (it.all.len() + added, it.bytes));
        if count >= SOCKET_LIMIT {
            return Err(full(format!("the grain already has {SOCKET_LIMIT} WebSockets")));
        }
        let user = socket.caller.user();
        if user.is_some_and(|it| it.must_leave_room(count, SOCKET_LIMIT) || it.must_leave_room(bytes, BYTE_LIMIT)) {
            return Err(full("the grain has no room for further WebSockets of visitors".into()));
        }
        if of_user.is_some_and(|count| *count >= USER_LIMIT) {
            return Err(full(format!(
                "this user or address already has {USER_LIMIT} WebSockets to the grain"
            )));
        }
        self.check_socket_size(&socket, 0)?;
        self.send_to_sockets(&SocketOutput::Opened(offer))?;
        self.replace_socket(offer.id, Some(socket));
        self.sockets.get_or_insert_default().added += 1;
        Ok(())
    }

    /// Replaces a socket's state.
    pub fn set_socket_state(&mut self, id: SocketId, state: Arc<str>) -> Result<(), CallFailure> {
        let gone = || CallFailure::before(Code::NotFound, format!("the WebSocket {id} is gone"));
        let old = self.socket(id).ok_or_else(gone)?;
        let new = Socket {
            state,
            ..Socket::clone(old)
        };
        self.check_socket_size(&new, old.cost())?;
        self.replace_socket(id, Some(new));
        Ok(())
    }

    /// Sends a message. It is not stored if the grain has no sockets.
    pub fn send_to_sockets(&mut self, output: &SocketOutput<'_>) -> Result<(), CallFailure> {
        let has_sockets = self.committed_sockets().is_some() || self.sockets.is_some();
        match has_sockets || matches!(output, SocketOutput::Opened(_)) {
            true => self.publish_unbounded(SOCKET_TOPIC, output.to_string().into()),
            false => Ok(()),
        }
    }

    /// Has a socket's holder end the connection, unless it is closed already. No limit refuses this.
    pub fn close_socket(&mut self, id: SocketId, code: u16, reason: &str) {
        let Some(open) = self.socket(id).filter(|socket| socket.is_open) else {
            return;
        };
        let closed = Socket {
            is_open: false,
            ..Socket::clone(open)
        };
        self.replace_socket(id, Some(closed));
        self.append_event(SOCKET_TOPIC, SocketOutput::Closed(id, code, reason).to_string().into());
    }

    /// Returns the frame's socket if its hook has to run. After a socket's end, call [`TurnEffects::remove_socket`].
    pub fn begin_frame(&mut self, frame: &Frame) -> Option<Arc<Socket>> {
        let (id, socket) = (frame.socket, self.socket(frame.socket)?.clone());
        if frame.event.is_end() {
            // The holder may still have the connection, if a replica has wrongly given it up.
            self.close_socket(id, 1012, "the grain has lost this connection");
            return (frame.event != SocketEvent::Remove).then_some(socket);
        }
        if let SocketEvent::Failed(code) = &frame.event {
            self.close_socket(id, 1011, code);
            return None;
        }
        let staged = self.sockets.as_ref().and_then(|staged| staged.marks.get(&id));
        let mark = staged.or_else(|| self.committed_sockets()?.marks.get(&id));
        let mark = mark.copied().unwrap_or(0);
        if !socket.is_open || (frame.number <= mark && Rule::SkipFrames.holds()) {
            return None;
        }
        if frame.number.saturating_sub(mark) > 1 {
            self.close_socket(id, 1011, "a message was lost");
            return None;
        }
        self.sockets.get_or_insert_default().marks.insert(id, frame.number);
        Some(socket)
    }

    /// Forgets a socket that has ended.
    pub fn remove_socket(&mut self, id: SocketId) {
        if self.socket(id).is_some() {
            self.replace_socket(id, None);
        }
    }

    fn committed_sockets(&self) -> Option<&Sockets> {
        self.base.as_ref()?.sockets.as_deref()
    }

    fn replace_socket(&mut self, id: SocketId, new: Option<Socket>) {
        let freed = self.socket(id).map_or(0, |old| old.cost());
        let staged = self.sockets.get_or_insert_default();
        staged.bytes += new.as_ref().map_or(0, Socket::cost).cast_signed() - freed.cast_signed();
        staged.changed.insert(id, new.map(Arc::new));
    }

    fn check_socket_size(&self, new: &Socket, freed: usize) -> Result<(), CallFailure> {
        if new.state.len() > STATE_LIMIT {
            let detail = format!(
                "a WebSocket's state may have {STATE_LIMIT} bytes, not {}",
                new.state.len()
            );
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        let (committed, staged) = (self.committed_sockets(), self.sockets.as_ref());
        let bytes = committed
            .map_or(0, |it| it.bytes)
            .saturating_add_signed(staged.map_or(0, |it| it.bytes));
        match bytes + new.cost() > BYTE_LIMIT + freed {
            true => Err(full(format!("the grain's WebSockets already hold {BYTE_LIMIT} bytes"))),
            false => Ok(()),
        }
    }
}

fn full(cause: String) -> CallFailure {
    CallFailure::before(Code::Quota, format!("{cause}: retry later"))
}
