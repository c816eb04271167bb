//! How a turn can end other than by the guest's own answer.

use granary_core::guest::TurnFailure;
use wasmtime::Trap;
use wasmtime_wasi::I32Exit;

use super::imports::Words;
use super::stacks::StacksFull;
use super::trace;

/// Whether a guest was refused memory in its turn, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// No memory was refused.
    No,
    /// The guest's memory would have been longer than a memory may be.
    ByLimit,
    /// The host has no room.
    ByHost,
}

/// Turns the `error` of a call into wasm into the failure of the turn that `turn` describes.
pub(super) fn turn_failure(error: &wasmtime::Error, turn: &Circumstances) -> TurnFailure {
    let place = trace::place(error);
    if let Some(raised) = error.downcast_ref::<Raised>() {
        return match (&raised.0, &turn.used_up) {
            // The guest's stack is used up, so the host was given a pointer that leads nowhere.
            (TurnFailure::Abi(_), Some(used_up)) => used_up.failure(&place),
            (failure, _) => failure.clone(),
        };
    }
    if let Some(exit) = error.downcast_ref::<I32Exit>() {
        let words = turn.words.as_ref().map(|words| words.text().to_owned());
        let exit = TurnFailure::Exit { code: exit.0, words };
        // wasi-libc exits when it has no memory to report a failed allocation.
        return turn.out_of_memory(&exit.to_string()).unwrap_or(exit);
    }
    if error.is::<StacksFull>() {
        return TurnFailure::Overloaded;
    }
    let trap = error.downcast_ref::<Trap>();
    if let (None | Some(Trap::MemoryOutOfBounds), Some(used_up)) = (trap, &turn.used_up) {
        return used_up.failure(&place);
    }
    let Some(trap) = trap else {
        return TurnFailure::Trap {
            message: format!("{}{place}", error.root_cause()),
            code: "host",
        };
    };
    let message = told(*trap, &place, turn.words.as_ref());
    if *trap == Trap::StackOverflow {
        return TurnFailure::Stack {
            message: format!("guest stack overflow{place}: reduce the recursion depth"),
        };
    }
    turn.out_of_memory(&message).unwrap_or(TurnFailure::Trap {
        message,
        code: code(*trap),
    })
}

/// Circumstances of a failed turn, for the error that it becomes.
pub(super) struct Circumstances {
    /// Whether the guest was refused memory in the turn.
    pub(super) refused: Refused,
    /// The longest that a memory may be, in bytes.
    pub(super) memory_limit: usize,
    /// Whether the turn saved, loaded or checked a state.
    pub(super) transfers_state: bool,
    /// The guest's last words.
    pub(super) words: Option<Words>,
    /// Set when the guest's stack pointer has left the stack.
    pub(super) used_up: Option<UsedUp>,
}

impl Circumstances {
    /// The failure of a guest that ended with `message`, if it had been refused memory.
    fn out_of_memory(&self, message: &str) -> Option<TurnFailure> {
        let (limit, message) = (self.memory_limit, message.to_owned());
        match self.refused {
            Refused::No => None,
            Refused::ByHost => Some(TurnFailure::HostMemory { message }),
            Refused::ByLimit if self.transfers_state => Some(TurnFailure::StateMemory { limit }),
            Refused::ByLimit => Some(TurnFailure::MemoryLimit { limit, message }),
        }
    }
}

/// The stack in a guest's memory is used up.
pub(super) struct UsedUp {
    /// The stack's length, if that's known.
    pub(super) bytes: Option<u32>,
}

impl UsedUp {
    fn failure(&self, place: &str) -> TurnFailure {
        let (length, larger) = match self.bytes {
            Some(bytes) => (format!(" of {bytes} bytes"), u64::from(bytes) * 2),
            None => (String::new(), 1 << 20),
        };
        TurnFailure::Stack {
            message: format!(
                "the guest's stack{length} overflowed{place}: move large values into a `Box` or `Vec`, reduce recursion, or link with a \
                 larger stack (Rust: `-Clink-arg=-zstack-size={larger}`, clang: `-Wl,-z,stack-size={larger}`)"
            ),
        }
    }
}

/// The text of a trap, with the guest's last words. A panic's own words say more than the instruction by which it ends.
fn told(trap: Trap, place: &str, words: Option<&Words>) -> String {
    match words {
        Some(Words::Panic(said)) if trap == Trap::UnreachableCodeReached => format!("{said}{place}"),
        Some(Words::Exception(said)) if trap == Trap::UnreachableCodeReached => said.clone(),
        Some(words) => format!("{trap}{place}; last output: {}", words.text()),
        None => format!("{trap}{place}"),
    }
}

/// A failure that a host function raises through the guest's frames.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct Raised(pub(super) TurnFailure);

/// Ends the turn from within a host function.
pub(super) fn raise(failure: TurnFailure) -> wasmtime::Error {
    wasmtime::Error::from(Raised(failure))
}

fn code(trap: Trap) -> &'static str {
    match trap {
        Trap::MemoryOutOfBounds => "memory_out_of_bounds",
        Trap::TableOutOfBounds => "table_out_of_bounds",
        Trap::IndirectCallToNull => "null_call",
        Trap::BadSignature => "call_type",
        Trap::IntegerOverflow => "integer_overflow",
        Trap::IntegerDivisionByZero => "division_by_zero",
        Trap::BadConversionToInteger => "bad_conversion",
        Trap::UnreachableCodeReached => "unreachable",
        _ => "trap",
    }
}

/// Why an instance could not be made. Nothing is left behind.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// All memories are in use. Evict idle grains or try again later.
    #[error("all {slots} instance slots on this host are in use: retry later")]
    Overloaded {
        /// How many memories the host has.
        slots: usize,
    },
    /// The stored state isn't one of this module's; holds the rule that it breaks.
    #[error("the stored state is incompatible with the module: {0}")]
    State(String),
    /// The system or the engine failed.
    #[error("cannot instantiate the module: {0}")]
    Host(String),
}

impl StartError {
    /// The failure to follow the changes to a new instance's memory.
    pub fn untracked(error: std::io::Error) -> StartError {
        StartError::Host(format!("cannot track changes to its memory: {error}"))
    }
}
