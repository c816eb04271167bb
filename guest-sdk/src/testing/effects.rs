//! Effects on the test host.
//!
//! A turn collects its effects in a `buffer`, and its commit moves them to the `agenda`. When the test lets it,
//! `delivery` runs what is due, `retry` decides what follows a failed attempt, and `failures` reports those to the
//! test. This file only routes a context's requests.

mod agenda;
mod arguments;
mod buffer;
mod cron;
mod delivery;
mod events;
mod failures;
pub(super) mod retry;
mod timing;

use std::cell::RefCell;
use std::rc::Rc;

use crate::RawCall;
use crate::effects::{EffectError, Request, Schedule, Timing};

use self::events::Event;
use super::Link;
use super::caller::Caller;

pub use agenda::DeadLetter;
pub(super) use agenda::{Agenda, Due};
pub(super) use buffer::{Buffer, check_request};
pub use failures::{DeliveryOutcome, FailedDelivery};

/// Whose context it is, which decides what becomes of its effects.
pub(super) enum Scope {
    /// The test as an HTTP client. Its messages are queued immediately.
    Client,
    /// The test calling a method directly, with [`Host::context`](super::Host::context). As `Client`, but it may reach
    /// internal methods.
    Direct,
    /// A grain's turn.
    Turn(Rc<RefCell<Buffer>>),
}

/// Who made a request.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Client,
    Grain,
    /// The host. The turn's commit completes this item.
    Agenda(Due),
}

impl Scope {
    pub(super) fn source(&self) -> Source {
        match self {
            Self::Client => Source::Client,
            Self::Direct | Self::Turn(_) => Source::Grain,
        }
    }

    pub(super) fn take_buffer(&self) -> Option<Buffer> {
        match self {
            Self::Turn(buffer) => Some(buffer.borrow_mut().take()),
            Self::Client | Self::Direct => None,
        }
    }
}

impl Link {
    pub(crate) fn send(&self, call: RawCall, delay_ms: u64) -> Result<(), EffectError> {
        match self.caller() {
            Some(caller) if !matches!(caller.scope, Scope::Turn(_)) => caller.send_from_test(&call, delay_ms),
            _ => self.write(|buffer| buffer.send(&call, delay_ms)),
        }
    }

    pub(crate) fn schedule(&self, name: &str, timing: &Timing, call: RawCall) -> Result<(), EffectError> {
        self.write(|buffer| buffer.schedule(name, timing, &call))
    }

    pub(crate) fn cancel_schedule(&self, name: &str) -> Result<bool, EffectError> {
        self.write(|buffer| Ok(buffer.cancel_schedule(name)))
    }

    pub(crate) fn schedules(&self) -> Vec<Schedule> {
        self.buffer()
            .map_or_else(Vec::new, |buffer| buffer.borrow().schedules())
    }

    pub(crate) fn delete_self(&self) -> Result<(), EffectError> {
        self.write(|buffer| {
            buffer.deletes = true;
            Ok(())
        })
    }

    pub(crate) fn fetch(&self, request: &Request, callback: RawCall) -> Result<u64, EffectError> {
        self.write(|buffer| buffer.fetch(request, &callback))
    }

    pub(crate) fn cancel_fetch(&self, id: u64) -> Result<bool, EffectError> {
        self.write(|buffer| Ok(buffer.cancel_fetch(id)))
    }

    pub(crate) fn publish(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        self.write(|buffer| buffer.publish(Event::new(topic, json, false)?))
    }

    pub(crate) fn publish_ephemeral(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        let event = Event::new(topic, json, true)?;
        self.turn_buffer()?.borrow_mut().publish(event)
    }

    pub(crate) fn cursor(&self, topic: &str) -> String {
        self.buffer()
            .map_or_else(|| "start".to_owned(), |buffer| buffer.borrow().cursor(topic))
    }

    pub(crate) fn config(&self, name: &str) -> Option<String> {
        self.buffer()?.borrow().config(name)
    }

    fn buffer(&self) -> Option<Rc<RefCell<Buffer>>> {
        match &self.caller()?.scope {
            Scope::Turn(buffer) => Some(Rc::clone(buffer)),
            Scope::Client | Scope::Direct => None,
        }
    }

    fn write<T>(&self, record: impl FnOnce(&mut Buffer) -> Result<T, EffectError>) -> Result<T, EffectError> {
        self.turn_buffer()?.borrow_mut().write(record)
    }

    fn turn_buffer(&self) -> Result<Rc<RefCell<Buffer>>, EffectError> {
        let why = "this context belongs to no turn: call the method through `host.grain(key)`";
        self.buffer().ok_or_else(|| EffectError::new("effect_not_allowed", why))
    }
}

impl Caller {
    fn send_from_test(&self, call: &RawCall, delay_ms: u64) -> Result<(), EffectError> {
        let catalog = &self.place.catalog;
        if matches!(self.called_by, crate::access::Caller::User(_)) {
            return Err(EffectError::new("forbidden", "users cannot send messages"));
        }
        let message = catalog.message(call, delay_ms)?;
        if matches!(self.scope, Scope::Client) {
            catalog.check_public(call)?;
        }
        let mut known = catalog.known();
        let key = self.once.clone().map(|once| (once, message.to.clone()));
        if key.is_none_or(|key| known.agenda.send_keys.insert(key)) {
            known.agenda.enqueue(None, message);
        }
        Ok(())
    }
}
