//! The life of one wait, which every future of a task wraps: it begins at the first poll, and is withdrawn on drop.

use std::rc::Rc;
use std::task::{Poll, Waker};
use std::{fmt, mem};

use serde::Serialize;

use crate::call::Failure;
use crate::finite;

use super::protocol::{Kind, text};
use super::scope::{Condition, Ending, Options, Scope, failure};

pub(super) struct Wait {
    scope: Rc<Scope>,
    stage: Stage,
}

enum Stage {
    Lazy {
        kind: Kind,
        options: Options,
    },
    /// The SDK has refused the wait.
    Invalid(Failure),
    Begun(u64),
    Ended,
}

impl Wait {
    #[track_caller]
    pub(super) fn new(scope: &Rc<Scope>, kind: Result<Kind, Failure>) -> Self {
        scope.assert_running();
        Self {
            scope: Rc::clone(scope),
            stage: kind.map_or_else(Stage::Invalid, |kind| Stage::Lazy {
                kind,
                options: Options::default(),
            }),
        }
    }

    /// Begins a wait before its first poll, so that the host has it by the end of this step.
    #[cfg(feature = "http")]
    pub(super) fn begun(scope: &Rc<Scope>, kind: Kind) -> Result<Self, Failure> {
        Ok(Self {
            stage: Stage::Begun(scope.begin(kind, Options::default(), None)?),
            scope: Rc::clone(scope),
        })
    }

    #[track_caller]
    pub(super) fn restart_with(&mut self, args: &impl Serialize) {
        let Stage::Lazy {
            options: Options { restart, .. },
            ..
        } = &mut self.stage
        else {
            let is_invalid = matches!(self.stage, Stage::Invalid(_));
            return assert!(is_invalid, "`restart_with` must be called before the future is polled");
        };
        let why = match finite::to_json(args).map(text) {
            Ok(json) if json == "null" => return *restart = Some("[]".to_owned()),
            Ok(json) if json.starts_with('[') => return *restart = Some(json),
            Ok(_) => "`restart_with` takes the task's arguments as a tuple, such as `(count,)`".to_owned(),
            Err(error) => format!("an argument of `restart_with` cannot be serialized as JSON: {error}"),
        };
        self.stage = Stage::Invalid(failure("bad_arguments", why));
    }

    #[track_caller]
    pub(super) fn retry_for(&mut self, milliseconds: u64) {
        match &mut self.stage {
            Stage::Lazy { options, .. } => options.retry_for = Some(milliseconds),
            Stage::Invalid(_) => {}
            _ => panic!("`retry_for` must be called before the future is polled"),
        }
    }

    pub(super) fn poll(&mut self, waker: &Waker, condition: Option<&Condition>) -> Poll<Ending> {
        self.scope.assert_running();
        let number = match mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Lazy { kind, options } => self.scope.begin(kind, options, condition.cloned())?,
            Stage::Invalid(failure) => return Poll::Ready(Err(failure)),
            Stage::Begun(number) => number,
            Stage::Ended => panic!("a task's future was polled after it had completed"),
        };
        let polled = self.scope.poll(number, waker);
        if polled.is_pending() {
            self.stage = Stage::Begun(number);
        }
        polled
    }

    pub(super) fn withdraw(&mut self) {
        if let Stage::Begun(number) = mem::replace(&mut self.stage, Stage::Ended) {
            self.scope.withdraw(number);
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl fmt::Debug for Wait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Wait")
            .field("task", &self.scope.id)
            .finish_non_exhaustive()
    }
}
