//! A host function as a value, so that a driver can link or forward all of them with one piece of code.

use std::fmt;
use std::pin::Pin;

use super::requests::GuestCallError;

/// The result of a host function.
pub type Answering<'a, T> = Pin<Box<dyn Future<Output = Result<T, GuestCallError>> + Send + 'a>>;

/// A function that a host of type `H` answers. `P` is the tuple of its parameters.
pub struct Function<H: ?Sized, P, R> {
    /// Its place in `wit/`.
    pub name: FunctionName,
    pub(super) run: for<'a> fn(&'a H, P) -> Answering<'a, R>,
}

/// A function of `wit/`, shown like `sockets.send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FunctionName {
    /// The interface, without its package.
    pub interface: &'static str,
    /// The function.
    pub function: &'static str,
    /// Whether it waits for other hosts, like a call. Otherwise its result is ready at once.
    pub waits: bool,
}

impl<H: ?Sized, P, R> Clone for Function<H, P, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H: ?Sized, P, R> Copy for Function<H, P, R> {}

impl fmt::Display for FunctionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.interface, self.function)
    }
}
