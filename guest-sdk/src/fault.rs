//! Why a turn did not end with a value: the SDK's form of `types.fault` in `wit/`.

/// The kind of a [`Fault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// An argument is missing, unknown or of the wrong type. The method did not run.
    BadArguments,
    /// The grain type has no such method.
    UnknownMethod,
    /// The method returned an application error. Also used for a failed upgrade.
    GuestError,
    /// The method propagated the failure of a call or an effect.
    CallFailed,
}

/// An error that a grain reports to its host.
///
/// Methods do not construct one: the SDK converts their errors. Tests get one from `testing::load` and
/// `testing::upgrade` when a state cannot be upgraded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The kind of failure.
    pub kind: FaultKind,
    /// Human-readable message.
    pub message: String,
    /// The application error as UTF-8 JSON: the grain's own, or a callee's that it propagates.
    pub error: Option<Vec<u8>>,
    /// The HTTP status of the application error, from 400 to 599.
    pub status: Option<u16>,
    /// The code of the failed call or effect, for [`FaultKind::CallFailed`]. A [`FaultKind::GuestError`] has that of
    /// the method's last failure, if there was one.
    pub code: Option<String>,
}

impl Fault {
    pub(crate) fn bad_arguments(message: String) -> Self {
        Self::plain(FaultKind::BadArguments, message)
    }

    /// The fault of the `#[grain]` dispatcher when no method has this name.
    #[doc(hidden)]
    pub fn unknown_method(grain_type: &str, method: &str, methods: &[&str]) -> Self {
        let known = match methods {
            [] => "it has none".to_owned(),
            methods => format!("it has: {}", methods.join(", ")),
        };
        Self::plain(
            FaultKind::UnknownMethod,
            format!("`{grain_type}` has no method `{method}`; {known}"),
        )
    }

    pub(crate) fn guest_error(message: String, error: Vec<u8>, status: Option<u16>) -> Self {
        Self {
            error: Some(error),
            status,
            ..Self::plain(FaultKind::GuestError, message)
        }
    }

    pub(crate) fn call_failed(code: &str, message: String) -> Self {
        Self {
            code: Some(code.to_owned()),
            ..Self::plain(FaultKind::CallFailed, message)
        }
    }

    fn plain(kind: FaultKind, message: String) -> Self {
        Self {
            kind,
            message,
            error: None,
            status: None,
            code: None,
        }
    }
}
