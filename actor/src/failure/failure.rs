//! [`Failure`]: an error returned by a hook, or a caught panic.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::panic::{catch_panic, suppress_panic, take_panic_location};

/// The result of an actor's hook. `Ok` continues, and `Err` fails the actor.
///
/// `?` converts any error that is `Send`, `Sync` and `'static` into a [`Failure`].
pub type ActorResult = Result<(), Failure>;

/// The error or panic that made an actor fail. It is cheap to clone, so the supervisor, watchers
/// and callers can each receive it.
///
/// `Failure` does not implement [`Error`], because that would conflict with the `From`
/// implementation that lets `?` convert any error into it. Instead, it dereferences to the
/// underlying error, or to an error that describes the panic.
#[derive(Clone)]
pub struct Failure(Arc<Cause>);

enum Cause {
    Error(SafeDropError),
    Panic {
        message: String,
        location: Option<String>,
    },
}

/// A user error whose destructor is run with panics suppressed. A failure is dropped by the task
/// that holds its last clone, and must not make that unrelated task fail.
struct SafeDropError(Option<Box<dyn Error + Send + Sync>>);

impl Drop for SafeDropError {
    fn drop(&mut self) {
        let error = self.0.take();
        suppress_panic(move || drop(error));
    }
}

impl Failure {
    /// Creates a failure from a plain error message.
    ///
    /// ```
    /// use greenroom::{ActorResult, Failure};
    ///
    /// fn check(state: u8) -> ActorResult {
    ///     if state > 3 {
    ///         return Err(Failure::message(format!("invalid state {state}")));
    ///     }
    ///     Ok(())
    /// }
    /// assert_eq!(check(4).unwrap_err().to_string(), "invalid state 4");
    /// ```
    pub fn message(text: impl Into<String>) -> Self {
        Self::boxed(text.into().into())
    }

    /// Creates a failure from a boxed error, such as an `anyhow` error converted with `.into()`.
    /// `?` cannot do this conversion, because `Box<dyn Error>` does not implement [`Error`].
    ///
    /// ```
    /// use greenroom::{ActorResult, Failure};
    ///
    /// fn load() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    ///     Err("x".parse::<u8>().unwrap_err())?
    /// }
    /// fn started() -> ActorResult {
    ///     load().map_err(Failure::boxed)
    /// }
    /// let failure = started().unwrap_err();
    /// assert!(failure.downcast_ref::<std::num::ParseIntError>().is_some());
    /// ```
    #[must_use]
    pub fn boxed(error: Box<dyn Error + Send + Sync>) -> Self {
        Self(Arc::new(Cause::Error(SafeDropError(Some(error)))))
    }

    /// Creates a failure from the payload of a caught panic. The payload may be of any type.
    pub(crate) fn from_panic(payload: Box<dyn Any + Send>) -> Self {
        let location = take_panic_location(&*payload);
        let message = match payload.downcast::<String>() {
            Ok(text) => *text,
            Err(payload) => match payload.downcast::<&'static str>() {
                Ok(text) => (*text).to_owned(),
                Err(other) => {
                    // The payload's destructor may panic too, and no caller would catch that.
                    suppress_panic(move || drop(other));
                    "panic with a payload that is not a string".to_owned()
                }
            },
        };
        Self(Arc::new(Cause::Panic { message, location }))
    }

    /// Returns whether the failure is a panic. A supervisor may resume an actor after an error, but
    /// never after a panic.
    #[must_use]
    pub fn is_panic(&self) -> bool {
        matches!(*self.0, Cause::Panic { .. })
    }

    /// Returns the underlying error if it is of type `E`. Returns `None` for a panic.
    ///
    /// ```
    /// use greenroom::Failure;
    ///
    /// let failure: Failure = "x".parse::<u8>().unwrap_err().into();
    /// assert!(failure.downcast_ref::<std::num::ParseIntError>().is_some());
    /// ```
    #[must_use]
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        match &*self.0 {
            Cause::Error(error) => error.0.as_ref()?.downcast_ref(),
            Cause::Panic { .. } => None,
        }
    }

    /// Returns the source location of the panic as `file:line:column`. Returns `None` if the
    /// failure is not a panic or [`panic::install_hook`] has not been called.
    ///
    /// [`panic::install_hook`]: crate::panic::install_hook
    #[must_use]
    pub fn location(&self) -> Option<&str> {
        match &*self.0 {
            Cause::Error(_) => None,
            Cause::Panic { location, .. } => location.as_deref(),
        }
    }
}

impl<E: Error + Send + Sync + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::boxed(Box::new(error))
    }
}

impl Deref for Failure {
    type Target = dyn Error + Send + Sync;

    fn deref(&self) -> &Self::Target {
        match &*self.0 {
            Cause::Error(SafeDropError(Some(error))) => &**error,
            cause => cause,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&*self.0, f)
    }
}

impl Error for Cause {}

impl fmt::Debug for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Failures are formatted by other actors and by the logger, which must not be affected
            // by a panicking `Display` implementation.
            Self::Error(error) => catch_panic(|| match &error.0 {
                Some(error) => error.fmt(f),
                None => Ok(()),
            })
            .unwrap_or_else(|_| f.write_str("error whose `Display` implementation panicked")),
            Self::Panic {
                message,
                location: None,
            } => write!(f, "panicked: {message}"),
            Self::Panic {
                message,
                location: Some(location),
            } => write!(f, "panicked at {location}: {message}"),
        }
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Failure({self})")
    }
}
