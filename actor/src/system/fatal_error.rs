//! Fatal errors, which can be recovered from only by restarting the process.

use std::future::pending;

use super::system::System;
use crate::failure::Failure;

impl System {
    /// Reports a fatal error, such as a full disk. Only the first one is kept and logged. The
    /// end of an [essential](crate::Spawn::essential) actor and a failure that escalates to the
    /// root are fatal errors too.
    ///
    /// The node gives up its shards and its leadership, and leaves its cluster. Unless
    /// [disabled](crate::SystemBuilder::shutdown_on_fatal_error), the system then shuts down, and
    /// [`shutdown_on_signal`](Self::shutdown_on_signal) returns the error.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() {
    /// let system = greenroom::System::new("shop");
    /// system.fail(std::io::Error::other("disk full"));
    /// let error = system.shutdown_on_signal().await.unwrap_err();
    /// assert!(error.to_string().contains("disk full"));
    /// # }
    /// ```
    pub fn fail(&self, failure: impl Into<Failure>) {
        self.environment().fail(&failure.into());
    }

    /// Waits for a [fatal error](Self::fail). Never completes if there is none.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub fn failed(&self) -> impl Future<Output = Failure> + Send + use<> {
        let mut fatal = self.environment().fatal.subscribe();
        async move {
            let _ = fatal.wait_for(Option::is_some).await;
            match fatal.get() {
                Some(failure) => failure,
                None => pending().await,
            }
        }
    }
}
