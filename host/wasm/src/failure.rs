//! How a turn can end other than by the guest's own answer.

use wasmtime::Trap;
use wasmtime_wasi::I32Exit;

use super::imports::Words;
use super::stacks::StacksFull;
use super::trace;

/// The guest's own refusal, as `fault` in the world says it: the turn ended well and the instance goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of refusal.
    pub kind: FaultKind,
    /// A text for a person.
    pub message: String,
    /// The guest's own error value, or the callee's, as JSON. Not checked.
    pub error: Option<Vec<u8>>,
    /// The HTTP status that the guest chose.
    pub status: Option<u16>,
    /// The code of a failed call.
    pub code: Option<String>,
}

/// The kinds of [`Fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The arguments don't fit; the method did not run.
    BadArguments,
    /// No such method.
    UnknownMethod,
    /// The method's own error.
    GuestError,
    /// A call that the method made failed, and the method passed the failure on.
    CallFailed,
    /// The grain's `activate` failed, so the method did not run.
    ActivationFailed,
}

/// Why a turn didn't end with an answer. Unless said otherwise the instance is unusable and must be dropped; the
/// grain's state is that of its last turn that ended well.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TurnFailure {
    /// The guest did something that wasm stops, for example `unreachable` after a panic.
    #[error("the guest trapped: {message}")]
    Trap {
        /// The trap and its place, for a person.
        message: String,
        /// The trap's kind, as one word.
        code: &'static str,
    },
    /// The guest computed for longer than a turn may.
    #[error(
        "the turn exceeded its CPU time limit of {limit_ms} ms: do less work per turn (--turn-limit sets the limit for methods)"
    )]
    CpuLimit {
        /// The limit in milliseconds.
        limit_ms: u64,
    },
    /// The guest trapped after it had been refused memory.
    #[error(
        "the grain reached its memory limit of {limit} bytes (--memory-limit): {message}. An array or hash table \
         that doubles can reach the limit while it holds a third of it: split it into smaller ones or over more \
         grains, or raise the limit"
    )]
    MemoryLimit {
        /// The limit in bytes.
        limit: usize,
        /// How the turn ended, for a person.
        message: String,
    },
    /// The guest ran out of memory while it saved or loaded its state.
    #[error("out of memory: the state needs more than the {limit} bytes allowed for this step; raise --memory-limit")]
    StateMemory {
        /// The limit in bytes, which is a multiple of a method's.
        limit: usize,
    },
    /// The guest trapped after the host had no memory for it, or was stopped for that reason.
    #[error("the host's memory budget (--memory-budget) is exhausted: {message}")]
    HostMemory {
        /// How the turn ended, for a person.
        message: String,
    },
    /// The guest recursed too deep.
    #[error("{message}")]
    Stack {
        /// The reason and the place, for a person.
        message: String,
    },
    /// The guest broke the canonical ABI: a pointer, a length or a text that can't be.
    #[error("the guest violated the canonical ABI: {0}")]
    Abi(String),
    /// The guest's answer, or something that it sends, is above a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The guest slept until the turn's deadline.
    #[error("the deadline expired while the turn was sleeping")]
    Deadline,
    /// The guest called `proc_exit`.
    #[error("the guest called exit({code}) instead of returning{}", after("; last output: ", words.as_deref()))]
    Exit {
        /// The exit code.
        code: i32,
        /// The guest's last words before the exit.
        words: Option<String>,
    },
    /// No stack was free. The turn did not run, and the instance is as it was.
    #[error("too many concurrent turns (all stacks are in use): retry later")]
    Overloaded,
}

/// A part of a message: `what` and `text`, or nothing when there is no text.
pub(super) fn after(what: &str, text: Option<&str>) -> String {
    text.map_or_else(String::new, |text| format!("{what}{text}"))
}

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

impl TurnFailure {
    /// Whether the instance is as it was before the turn.
    pub fn did_not_run(&self) -> bool {
        matches!(self, TurnFailure::Overloaded)
    }

    /// Turns the `error` of a call into wasm into the failure of the turn that `turn` describes.
    pub(super) fn of(error: &wasmtime::Error, turn: &Circumstances) -> TurnFailure {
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
