//! Observes which transaction holds the grain, for `granary top`, traces and warnings.
//!
//! A hold is counted from the start of the holder's first call. **Not here:** the rules (`granary_grain::transactions`).

use std::sync::Arc;

use granary_base::clock::wall_millis;
use granary_base::spans::{OpenSpan, SpanKind};
use granary_core::guest::LogLevel;
use granary_core::message::Request;
use granary_core::system::{Intent, Transaction};
use granary_grain::activation::Activation;

use super::grain::Grain;
use super::hold_meter::HoldMeter;
use super::hold_warnings::OLD_INTENT_MS;

/// Exists from a grain's first hold on.
pub(super) struct HoldObserver {
    pub(super) meter: HoldMeter,
    span: Option<OpenSpan>,
    /// Whether a call of the holder runs. The machine names its holder only after the first one.
    is_in_call: bool,
    has_old_intent: bool,
}

impl HoldObserver {
    pub(super) fn new(grain: &Grain) -> Box<HoldObserver> {
        Box::new(HoldObserver {
            meter: HoldMeter::new(grain.parts.clock.time()),
            span: None,
            is_in_call: false,
            has_old_intent: false,
        })
    }

    pub(super) fn begin_call(&mut self, grain: &Grain, request: &Request, holder: &Arc<Transaction>) {
        self.is_in_call = true;
        if self.set_holder(grain, Some(holder)) {
            self.span = begin_span(grain, request, holder);
        }
    }

    pub(super) fn end_call(&mut self) {
        self.is_in_call = false;
    }

    /// Follows a step of the machine.
    pub(super) fn follow(&mut self, grain: &Grain, machine: &Activation) {
        if !self.is_in_call {
            self.set_holder(grain, machine.holder());
        }
        match machine.effects().and_then(|effects| effects.intent.as_ref()) {
            Some(intent) => self.has_old_intent |= report_if_old(grain, intent),
            None if std::mem::take(&mut self.has_old_intent) => grain.parts.hold_warnings.forget_intent(grain.id),
            None => {}
        }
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
