//! Observes which transaction holds the grain, for `granary top`, traces and warnings.
//!
//! A hold is counted from the start of the holder's first call. **Not here:** the rules (`granary_grain::transactions`).

use std::sync::Arc;

use granary_base::clock::wall_millis;
use granary_base::spans::{OpenSpan, SpanKind};
use granary_core::guest::LogLevel;
use granary_core::message::Request;
use granary_core::system::{Effects, Intent, Transaction};

use super::Driver;
use super::state::DriverState;
use crate::activation::grain::Grain;
use crate::activation::hold_meter::{HoldActivity, HoldMeter};
use crate::activation::hold_warnings::OLD_INTENT_MS;

/// Exists from a grain's first hold on.
pub(super) struct Holds {
    meter: HoldMeter,
    span: Option<OpenSpan>,
    /// Whether a call of the holder runs. The machine names its holder only after the first one.
    is_in_call: bool,
    has_old_intent: bool,
}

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
        let Some(branch) = request.branch.as_ref().filter(|branch| branch.holds_callee) else {
            return;
        };
        let holds = self.holds.get_or_insert_with(|| Holds::new(grain));
        holds.is_in_call = true;
        if holds.set_holder(grain, Some(&branch.transaction)) {
            holds.span = begin_span(grain, request, &branch.transaction);
        }
    }

    pub(super) fn observe_turn_end(&mut self) {
        if let Some(holds) = &mut self.holds {
            holds.is_in_call = false;
        }
    }

    /// Follows every step of the machine, so it reads no clock and takes no lock unless the grain is held.
    pub(super) fn observe_holder(&mut self, grain: &Grain) {
        let holder = self.machine.holder();
        if holder.is_none() && self.holds.as_ref().is_none_or(|it| it.meter.holder().is_none()) {
            return;
        }
        let holds = self.holds.get_or_insert_with(|| Holds::new(grain));
        if !holds.is_in_call {
            holds.set_holder(grain, holder);
        }
        match self.machine.effects().and_then(|effects| effects.intent.as_ref()) {
            Some(intent) => holds.has_old_intent |= report_if_old(grain, intent),
            None if std::mem::take(&mut holds.has_old_intent) => grain.parts.hold_warnings.forget_intent(grain.id),
            None => {}
        }
    }
}

impl Holds {
    fn new(grain: &Grain) -> Box<Holds> {
        Box::new(Holds {
            meter: HoldMeter::new(grain.parts.clock.time()),
            span: None,
            is_in_call: false,
            has_old_intent: false,
        })
    }

    /// Returns whether the holder has changed.
    fn set_holder(&mut self, grain: &Grain, holder: Option<&Arc<Transaction>>) -> bool {
        if self.meter.holder().map(|(it, _)| it.id) == holder.map(|it| it.id) {
            return false;
        }
        let parts = &grain.parts;
        self.meter.set_holder(parts.clock.time(), holder);
        self.span = None;
        let is_standalone = parts.cluster().is_none();
        if let Some(window) = self.meter.take_window()
            && let Some(warning) = parts
                .hold_warnings
                .of_window(grain.id, &window, is_standalone, wall_millis())
        {
            tracing::warn!(grain = %grain.name, "{warning}");
            grain.note(LogLevel::Warn, warning);
        }
        true
    }
}

fn begin_span(grain: &Grain, request: &Request, holder: &Transaction) -> Option<OpenSpan> {
    let name = || format!("held by {}.{}", holder.root.kind, holder.method);
    let mut parent = request.span;
    let mut span = grain
        .parts
        .spans
        .begin(request.id, &mut parent, SpanKind::Internal, name)?;
    span.set_attribute("granary.type", grain.name.kind.as_str());
    span.set_attribute("granary.key", grain.name.key.as_str());
    span.set_attribute("granary.transaction", holder.id.to_string());
    span.set_attribute("granary.reruns", u64::from(holder.history.aborts));
    Some(span)
}

/// A prepared grain keeps asking its root, and each of those steps renews the report.
fn report_if_old(grain: &Grain, intent: &Intent) -> bool {
    let now_ms = wall_millis();
    let is_old = now_ms.saturating_sub(intent.since_ms) >= OLD_INTENT_MS;
    if is_old && grain.parts.hold_warnings.note_intent(grain.id, intent.since_ms, now_ms) {
        let Transaction { id, root, .. } = &*intent.transaction;
        let warning = "an old intent holds this grain until its root answers; see `granary inspect`";
        tracing::warn!(grain = %grain.name, %root, transaction = %id, "{warning}");
        grain.note(LogLevel::Warn, warning.to_owned());
    }
    is_old
}
