//! [`Failure`]: an error returned by a hook, or a caught panic.
//!
//! # Design
//!
//! An `anyhow::Error` is stored unconverted, because converting it to a box hides the type of its
//! outermost error. That requires a dependency on `anyhow`. It is not optional, because without the
//! feature the same code would compile and its downcasts would fail.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::iter;
use std::ops::Deref;
use std::sync::Arc;

use super::panic::{catch_panic, suppress_panic, take_panic_location};

/// The maximum number of errors that are visited in a chain of sources. Real chains are much
/// shorter, but a faulty `source` can form a cycle.
pub(crate) const MAX_CHAIN_LEN: usize = 64;

/// The result of an actor's hook. `Ok` continues, and `Err` fails the actor.
///
/// `?` converts any `Error + Send + Sync + 'static`, a `Box<dyn Error + Send + Sync>`, an
/// `anyhow::Error` or a string into a [`Failure`].
pub type ActorResult = Result<(), Failure>;

/// The error or panic that made an actor fail. It is cheap to clone, so the supervisor, watchers
/// and callers can each receive it.
///
/// `{}` prints the outermost error. `{:#}`, `{:?}` and the runtime's logs also print its sources,
/// up to 64 errors in total.
///
/// ```
/// use anyhow::Context as _;
/// use greenroom::ActorResult;
///
/// fn save() -> ActorResult {
///     Err(std::io::Error::other("disk full")).context("writing the archive")?
/// }
/// let failure = save().unwrap_err();
/// assert_eq!(format!("{failure}"), "writing the archive");
/// assert_eq!(format!("{failure:#}"), "writing the archive: disk full");
/// assert!(failure.downcast_ref::<std::io::Error>().is_some());
/// ```
///
/// `Failure` does not implement [`Error`], because that would conflict with the `From`
/// implementation that lets `?` convert any error into it. Instead, it dereferences to the
/// underlying error, or to an error that describes the panic. `?` also converts it into an
/// `anyhow::Error`, whose `chain` then contains that error.
///
/// With the feature `remote`, a failure is serializable, so it can be part of a message or a reply.
/// The copy prints the same text, and tells whether and where there was a panic. Of the types in
/// its chain, only an [`AskError`](crate::AskError) can still be [downcast](Self::downcast_ref).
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
struct SafeDropError(Option<UserError>);

enum UserError {
    Boxed(Box<dyn Error + Send + Sync>),
    Anyhow(anyhow::Error),
}

/// An error that has its own message, and a failure as its source.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct WrappedFailure {
    message: String,
    source: Failure,
}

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
        Self::from(text.into())
    }

    fn from_error(error: UserError) -> Self {
        Self(Arc::new(Cause::Error(SafeDropError(Some(error)))))
    }

    /// Returns an error that prints `message`, and whose source is the underlying error.
    pub(crate) fn wrap(self, message: String) -> impl Error + Send + Sync {
        WrappedFailure {
            message,
            source: self,
        }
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

        #[cfg(feature = "testkit")]
        crate::process::TestScope::record_panic(&message);

        Self(Arc::new(Cause::Panic { message, location }))
    }

    /// Creates a failure for a panic that was caught on another node.
    #[cfg(feature = "remote")]
    pub(crate) fn from_remote_panic(message: String, location: Option<String>) -> Self {
        Self(Arc::new(Cause::Panic { message, location }))
    }

    /// Returns the message of the panic, or `None` if the failure is not a panic.
    #[cfg(feature = "remote")]
    pub(crate) fn panic_message(&self) -> Option<&str> {
        match &*self.0 {
            Cause::Error(_) => None,
            Cause::Panic { message, .. } => Some(message),
        }
    }

    /// Returns whether the failure is a panic. A supervisor may resume an actor after an error, but
    /// never after a panic.
    #[must_use]
    pub fn is_panic(&self) -> bool {
        matches!(*self.0, Cause::Panic { .. })
    }

    /// Returns the underlying error, or the first of its sources, that is of type `E`. Also finds
    /// the context values of an `anyhow::Error`. Returns `None` for a panic.
    ///
    /// The sources of [`AskError::Failed`](crate::AskError::Failed) and
    /// [`SpawnError::Failed`](crate::SpawnError::Failed) include the other actor's error. To test
    /// only the outermost error, dereference first: `(*failure).downcast_ref()`.
    ///
    /// An `anyhow::Error` that was converted to a `Box<dyn Error>` no longer reveals the type of
    /// its outermost error, so convert it to a `Failure` directly.
    ///
    /// ```
    /// use greenroom::Failure;
    ///
    /// let failure: Failure = "x".parse::<u8>().unwrap_err().into();
    /// assert!(failure.downcast_ref::<std::num::ParseIntError>().is_some());
    /// ```
    #[must_use]
    pub fn downcast_ref<E: Error + Send + Sync + 'static>(&self) -> Option<&E> {
        if let Cause::Error(SafeDropError(Some(UserError::Anyhow(error)))) = &*self.0
            && let Some(found) = error.downcast_ref()
        {
            return Some(found);
        }

        let found = catch_panic(|| {
            self.chain()
                .take(MAX_CHAIN_LEN)
                .find_map(<dyn Error>::downcast_ref)
        });
        found.ok().flatten()
    }

    /// Returns the underlying error and its sources. The iterator runs user code and may not end.
    pub(crate) fn chain(&self) -> impl Iterator<Item = &(dyn Error + 'static)> {
        let outermost: &(dyn Error + 'static) = &**self;
        let mut current = outermost;

        // Unlike `successors`, this yields an error before calling its `source`, which may panic.
        iter::once(outermost).chain(iter::from_fn(move || {
            current = current.source()?;
            Some(current)
        }))
    }

    /// Returns the messages of the underlying error and its sources, separated by colons.
    fn chain_text(&self) -> String {
        let outermost = self.to_string();
        let mut text = outermost.clone();

        let appended = catch_panic(|| {
            let mut chain = self.chain();
            for source in chain.by_ref().take(MAX_CHAIN_LEN).skip(1) {
                // Many errors already include the messages of their sources.
                let suffix = format!(": {source}");
                let is_repeated = text.ends_with(&suffix)
                    || text == suffix[2..]
                    || outermost.contains(&format!("{source}: "));
                if !is_repeated {
                    text.push_str(&suffix);
                }
            }

            if chain.next().is_some() {
                text.push_str(": (further sources omitted)");
            }
        });

        if appended.is_err() {
            text.push_str(": (formatting a source panicked)");
        }

        text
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

impl<E: Into<Box<dyn Error + Send + Sync>> + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        // The `Option` allows the error to be moved out through `dyn Any`.
        let mut error = Some(error);
        let as_anyhow = (&mut error as &mut dyn Any).downcast_mut::<Option<anyhow::Error>>();
        let error = match as_anyhow.and_then(Option::take) {
            Some(error) => UserError::Anyhow(error),
            None => UserError::Boxed(error.expect("only an `anyhow::Error` is taken").into()),
        };

        Self::from_error(error)
    }
}

impl From<Failure> for anyhow::Error {
    fn from(failure: Failure) -> Self {
        Self::new(failure.wrap("an actor or task failed".to_owned()))
    }
}

impl Deref for Failure {
    type Target = dyn Error + Send + Sync;

    fn deref(&self) -> &Self::Target {
        match &*self.0 {
            Cause::Error(SafeDropError(Some(UserError::Boxed(error)))) => &**error,
            Cause::Error(SafeDropError(Some(UserError::Anyhow(error)))) => &**error,
            cause => cause,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&self.chain_text());
        }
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
                Some(UserError::Boxed(error)) => error.fmt(f),
                Some(UserError::Anyhow(error)) => error.fmt(f),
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
        write!(f, "Failure({self:#})")
    }
}
