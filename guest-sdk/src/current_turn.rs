//! What the SDK knows about the running turn in functions that have no [`Context`](crate::Context).

use std::cell::Cell;

use crate::Committed;

thread_local! {
    /// Outside a turn, this belongs to the test that makes the calls.
    static FACTS: Cell<Facts> = const { Cell::new(Facts::NONE) };
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Facts {
    /// The outcome that all application errors of the turn's callees have, or `Unknown` if they differ.
    guest_errors: Option<Committed>,
    /// Whether the next application error replaces those before it.
    is_outdated: bool,
}

impl Facts {
    const NONE: Self = Self {
        guest_errors: None,
        is_outdated: false,
    };
}

/// Ends the turn's facts when it is dropped.
pub(crate) struct Scope(Facts);

/// Begins a turn.
pub(crate) fn enter() -> Scope {
    // The test host runs grains on the test's thread.
    let outer = Scope(FACTS.get());
    set(Facts::NONE);
    outer
}

/// Restores the present facts later, since the test host runs other turns while one waits.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn keep() -> Scope {
    Scope(FACTS.get())
}

impl Drop for Scope {
    fn drop(&mut self) {
        set(self.0);
    }
}

/// Each call of a test is a request of its own.
pub(crate) fn begin_outside_call() {
    set(Facts {
        is_outdated: true,
        ..FACTS.get()
    });
}

/// Notes whether a callee that has returned an application error has committed.
pub(crate) fn note_guest_error(committed: Committed) {
    let facts = FACTS.get();
    let is_like_the_others = facts.is_outdated || facts.guest_errors.is_none_or(|others| others == committed);
    let guest_errors = Some(if is_like_the_others {
        committed
    } else {
        Committed::Unknown
    });
    set(Facts {
        guest_errors,
        is_outdated: false,
    });
}

/// The outcome of any [`CallError::Guest`](crate::CallError::Guest), which has no room for its own.
pub(crate) fn guest_error_outcome() -> Committed {
    // If this turn has received none, the error comes from the state.
    FACTS.get().guest_errors.unwrap_or(Committed::Unknown)
}

fn set(facts: Facts) {
    // A write, even of the same value, would make the host compare the page after every turn.
    if FACTS.get() != facts {
        FACTS.set(facts);
    }
}
