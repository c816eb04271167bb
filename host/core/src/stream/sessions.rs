//! The hosts that follow grains through this one: their leases, their interests, and the notices that wait for them.
//!
//! A session loses no notice while it lasts. It ends instead, and its host then doubts all its grains.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::codec::{DecodeError, Reader};
use crate::id::GrainId;
use crate::system::{Encoding, Publication};
use crate::time::Time;

/// How long a session outlives its last request. Stops the queue of a host that has crashed from growing.
pub const LEASE_NANOS: u64 = 15_000_000_000;
/// Bytes of notices per session. A host that falls further behind reads the histories instead.
const QUEUE_LIMIT: usize = 32 << 20;
/// Bytes after which a poll's response takes no further notice.
const POLL_BYTES: usize = 1 << 20;
const NOTICE_COST: usize = 64;

/// Random, and chosen by the following host. It is never opened twice.
pub type SessionId = u64;

/// What an activation tells the followers of its grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A turn has changed the grain. Reads that start now see that change.
    Changed,
    /// An activation has started from the commit with this number, which its predecessor may never have announced.
    Activated(u64),
    /// An activation has ended, and the grain continues elsewhere.
    Displaced,
    /// A turn's events.
    Published(Arc<Publication>),
}

/// A following host's request. The response is an `Option<Vec<(GrainId, Notice)>>`, with `None` if the session has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionRequest {
    /// Starts a session without interests.
    Open(SessionId),
    /// Adds the grains that are marked `true`, and removes the others.
    Follow(SessionId, Vec<(GrainId, bool)>),
    /// Takes the next notices, waiting briefly if there are none.
    Poll(SessionId),
}

/// All sessions at one host.
#[derive(Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    interests: BTreeSet<(GrainId, SessionId)>,
}

#[derive(Debug, Default)]
struct Session {
    expires: Time,
    queue: VecDeque<(GrainId, Notice)>,
    bytes: usize,
    /// The grains that have a [`Notice::Changed`] in the queue.
    changed: BTreeSet<GrainId>,
}

impl Sessions {
    /// Whether any host follows any grain.
    pub fn has_interests(&self) -> bool {
        !self.interests.is_empty()
    }

    /// Whether the session lasts.
    pub fn has(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Answers a request without waiting, and renews its session's lease.
    pub fn handle(&mut self, now: Time, request: &SessionRequest) -> Option<Vec<(GrainId, Notice)>> {
        let id = request.session();
        let session = match request {
            SessionRequest::Open(_) => self.sessions.entry(id).or_default(),
            _ => self.sessions.get_mut(&id)?,
        };
        session.expires = now.plus_nanos(LEASE_NANOS);
        match request {
            SessionRequest::Open(_) => {}
            SessionRequest::Follow(_, grains) => {
                for (grain, follows) in grains {
                    match follows {
                        true => self.interests.insert((*grain, id)),
                        false => self.interests.remove(&(*grain, id)),
                    };
                }
            }
            SessionRequest::Poll(_) => return Some(session.take()),
        }
        Some(Vec::new())
    }

    /// Queues a notice for the grain's followers, and calls `wake` with each session whose poll can now return.
    pub fn notify(&mut self, grain: GrainId, notice: &Notice, mut wake: impl FnMut(SessionId)) {
        let mut has_overflowed = false;
        for (_, id) in self.interests.range((grain, 0)..=(grain, SessionId::MAX)) {
            let Some(session) = self.sessions.get_mut(id) else {
                continue;
            };
            if *notice != Notice::Changed || session.changed.insert(grain) {
                session.bytes += notice.cost();
                session.queue.push_back((grain, notice.clone()));
                has_overflowed |= session.bytes > QUEUE_LIMIT;
                wake(*id);
            }
        }
        if has_overflowed {
            self.retain(|session| session.bytes <= QUEUE_LIMIT);
        }
    }

    /// Ends the sessions whose leases have run out.
    pub fn expire(&mut self, now: Time) {
        self.retain(|session| session.expires > now);
    }

    fn retain(&mut self, lasts: impl Fn(&Session) -> bool) {
        let count = self.sessions.len();
        self.sessions.retain(|_, session| lasts(session));
        if self.sessions.len() < count {
            self.interests.retain(|(_, id)| self.sessions.contains_key(id));
        }
    }
}

impl Session {
    fn take(&mut self) -> Vec<(GrainId, Notice)> {
        let (mut notices, until) = (Vec::new(), self.bytes.saturating_sub(POLL_BYTES));
        while let Some((grain, notice)) = self.queue.pop_front_if(|_| self.bytes > until) {
            self.bytes -= notice.cost();
            if notice == Notice::Changed {
                self.changed.remove(&grain);
            }
            notices.push((grain, notice));
        }
        notices
    }
}

impl Notice {
    fn cost(&self) -> usize {
        match self {
            Notice::Published(publication) => NOTICE_COST + publication.cost(),
            _ => NOTICE_COST,
        }
    }
}

impl SessionRequest {
    /// The session that the request belongs to.
    pub fn session(&self) -> SessionId {
        let (SessionRequest::Open(id) | SessionRequest::Follow(id, _) | SessionRequest::Poll(id)) = self;
        *id
    }
}

impl Encoding for Notice {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Notice::Changed => 0_u32.put(out),
            Notice::Activated(seq) => (1_u32, *seq).put(out),
            Notice::Displaced => 2_u32.put(out),
            Notice::Published(publication) => (3_u32, publication.clone()).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Notice, DecodeError> {
        match u32::take(reader)? {
            0 => Ok(Notice::Changed),
            1 => Encoding::take(reader).map(Notice::Activated),
            2 => Ok(Notice::Displaced),
            3 => Encoding::take(reader).map(Notice::Published),
            _ => Err(reader.error("a notice from 0 to 3")),
        }
    }
}

impl Encoding for SessionRequest {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            SessionRequest::Open(id) => (0_u32, *id).put(out),
            SessionRequest::Follow(id, grains) => {
                (1_u32, *id).put(out);
                grains.put(out);
            }
            SessionRequest::Poll(id) => (2_u32, *id).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<SessionRequest, DecodeError> {
        match <(u32, u64)>::take(reader)? {
            (0, id) => Ok(SessionRequest::Open(id)),
            (1, id) => Ok(SessionRequest::Follow(id, Encoding::take(reader)?)),
            (2, id) => Ok(SessionRequest::Poll(id)),
            _ => Err(reader.error("a session request from 0 to 2")),
        }
    }
}

impl Encoding for GrainId {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn take(reader: &mut Reader<'_>) -> Result<GrainId, DecodeError> {
        reader.array().map(GrainId)
    }
}
