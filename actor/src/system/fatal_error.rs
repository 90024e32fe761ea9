//! Fatal errors, which can be recovered from only by restarting the process.

use std::future::pending;

use super::system::System;
use crate::failure::Failure;
use crate::refs::ActorRef;
use crate::signal::StopReason;

impl System {
    /// Reports a fatal error, such as a full disk. Only the first one is kept and logged.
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
        let environment = self.environment();
        let failure = failure.into();

        {
            // The lock makes the check and the update one step.
            let _shutdown = environment.shutdown.lock();
            if environment.fatal.get().is_some() {
                return;
            }
            environment.fatal.replace(Some(failure.clone()));
        }

        let next = if environment.shutdown_on_fatal_error {
            "shutting down the system"
        } else {
            "the system keeps running because `shutdown_on_fatal_error` is disabled"
        };
        tracing::error!(
            system = self.name(),
            failure = format_args!("{failure:#}"),
            "fatal error; {next}"
        );

        if environment.shutdown_on_fatal_error
            && let Some(runtime) = environment.runtime()
        {
            let system = self.clone();
            let shutdown = async move { drop(system.shutdown().await) };
            environment.spawner.spawn(runtime, Box::pin(shutdown));
        }
    }

    /// Reports a [fatal error](Self::fail) if `actor` terminates with a failure. Use this for an
    /// actor that the system depends on and that cannot be restarted in place.
    pub fn watch_critical<M: Send + 'static>(&self, actor: &ActorRef<M>) {
        let system = self.clone();
        let actor = actor.clone();
        let watch = async move {
            if let StopReason::Failed(failure) = actor.terminated().await {
                let message = format!("{}: {failure:#}", actor.path());
                system.fail(failure.wrap(message));
            }
        };

        if let Some(runtime) = self.environment().runtime() {
            self.environment().spawner.spawn(runtime, Box::pin(watch));
        }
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
