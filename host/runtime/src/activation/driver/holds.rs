//! Shows a driver's steps to its [`HoldObserver`], and tells operators what that has seen.

use std::sync::Arc;

use granary_core::message::Request;
use granary_core::system::{Effects, Transaction};

use super::Driver;
use super::state::DriverState;
use crate::activation::grain::Grain;
use crate::activation::hold_meter::HoldActivity;
use crate::activation::hold_observer::HoldObserver;

impl Driver {
    /// `None` unless the grain was held lately.
    pub fn hold_activity(&self) -> Option<HoldActivity> {
        self.lock()
            .holds
            .as_mut()?
            .meter
            .activity(self.grain.parts.clock.time())
    }

    /// The transaction that holds the grain, and for how many milliseconds it has held this activation.
    pub fn held_by(&self) -> Option<(Arc<Transaction>, u64)> {
        let (holder, since) = self.lock().holds.as_ref()?.meter.holder()?.clone();
        Some((holder, self.grain.parts.clock.time().nanos_since(since) / 1_000_000))
    }

    /// The grain's effects, if they include an intent or decisions.
    pub fn unsettled_effects(&self) -> Option<Arc<Effects>> {
        self.lock()
            .machine
            .effects()
            .filter(|it| it.has_transactions())
            .cloned()
    }
}

impl DriverState {
    pub(super) fn observe_turn_start(&mut self, grain: &Grain, request: &Request) {
        if let Some(branch) = request.branch.as_ref().filter(|branch| branch.holds_callee) {
            let holds = self.holds.get_or_insert_with(|| HoldObserver::new(grain));
            holds.begin_call(grain, request, &branch.transaction);
        }
    }

    pub(super) fn observe_turn_end(&mut self) {
        self.holds.iter_mut().for_each(|holds| holds.end_call());
    }

    /// Follows every step of the machine, so it reads no clock and takes no lock unless the grain is held.
    pub(super) fn observe_holder(&mut self, grain: &Grain) {
        if self.machine.holder().is_some() || self.holds.as_ref().is_some_and(|it| it.meter.holder().is_some()) {
            let holds = self.holds.get_or_insert_with(|| HoldObserver::new(grain));
            holds.follow(grain, &self.machine);
        }
    }
}
