//! Actor lookup by path and message type.

use std::sync::Arc;

use thiserror::Error;

use crate::refs::ActorRef;
use crate::system::System;

/// The error returned by [`System::lookup`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LookupError {
    /// No actor currently has this path.
    #[error("no actor found at `{0}`")]
    NotFound(String),
    /// The actor at this path has a different message type.
    #[error("the actor at `{path}` does not accept messages of type `{message_type}`")]
    TypeMismatch {
        /// The actor path that was looked up.
        path: String,
        /// The name of the requested message type.
        message_type: &'static str,
    },
}

impl System {
    /// Looks up an actor by `path`, which is either absolute (`/user/orders/worker-3`) or relative
    /// to `/user` (`orders/worker-3`).
    ///
    /// An actor that is stopping is still found until it has terminated. Use
    /// [`is_stopped`](ActorRef::is_stopped) to detect this.
    ///
    /// # Errors
    ///
    /// Returns a [`LookupError`] if there is no actor at `path` or its message type is not `M`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Echo;
    /// # #[actor] impl Echo { #[message] fn say(&mut self, n: u32) -> u32 { n } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// # system.spawn("echo", || Echo).await?;
    /// let echo = system.lookup::<EchoMsg>("/user/echo")?;
    /// assert_eq!(echo.say(3).await?, 3);
    /// # Ok(()) }
    /// ```
    pub fn lookup<M: Send + 'static>(&self, path: &str) -> Result<ActorRef<M>, LookupError> {
        let relative = path.strip_prefix("/user/").unwrap_or(path);
        let mut cell = Arc::clone(self.root());
        for name in relative.split('/') {
            let child = cell
                .header()
                .with_children(|children| children.find(name))
                .flatten();
            cell = child.ok_or_else(|| LookupError::NotFound(path.to_owned()))?;
        }

        cell.into_any_ref()
            .downcast()
            .map(|found| *found)
            .map_err(|_| LookupError::TypeMismatch {
                path: path.to_owned(),
                message_type: std::any::type_name::<M>(),
            })
    }
}
