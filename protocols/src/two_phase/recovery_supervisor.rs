//! [`RecoverySupervisor`]: recovers a coordinator or participant from storage after each failure.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use greenroom::supervision::RestartType;
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, SpawnError, System};

use super::discovery::{EndpointName, validate_name};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg, Host, Retry, WarningLimiter};
use crate::journal::JournalError;
use crate::replicated_log::ProposeError;

/// The delays between attempts to recover a failed coordinator or participant.
const RECOVERY_RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(1);

/// A factory that rebuilds a coordinator or participant from its durable state.
pub(super) trait Recover: Send + 'static {
    type Host: Host;

    /// Recovers the coordinator or participant `name` from its durable state. Returns the name by
    /// which its peers address it, and the actor to run.
    fn recover(
        &self,
        name: &EndpointName,
        jitter_seed: u64,
    ) -> impl Future<Output = Result<(EndpointName, Driver<Self::Host>), Failure>> + Send;
}

/// A message to the [`RecoverySupervisor`].
pub(super) enum RecoveryMsg<H: Host> {
    /// Forwards a message to the supervised coordinator or participant. If that is not running, the
    /// message is dropped without a reply.
    Forward(DriverMsg<H>),
    /// Restarts the supervised coordinator or participant from its durable state, because it
    /// terminated or the previous recovery attempt failed.
    Recover,
}

/// An actor that supervises a two-phase commit coordinator or participant, and restarts it from its
/// durable state after each failure.
pub(super) struct RecoverySupervisor<O: Recover> {
    name: EndpointName,
    factory: Arc<O>,
    child: Option<ActorRef<DriverMsg<O::Host>>>,
    retry: Retry,
    warnings: WarningLimiter,
}

impl<O: Recover + Sync> RecoverySupervisor<O> {
    pub(super) async fn spawn(
        system: &System,
        name: &str,
        factory: O,
    ) -> Result<ActorRef<RecoveryMsg<O::Host>>, SpawnError> {
        let valid_name = validate_name(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let factory = Arc::new(factory);
        let retry_system = system.clone();
        let new_supervisor = move || Self {
            name: Arc::clone(&valid_name),
            factory: Arc::clone(&factory),
            child: None,
            retry: Retry::new(RECOVERY_RETRY_DELAYS, &retry_system),
            warnings: WarningLimiter::default(),
        };

        let supervisor = system
            .spawn(format!("two-phase-{name}"), new_supervisor)
            .restart(RestartType::Temporary)
            .essential()
            .await?;

        Ok(supervisor)
    }

    async fn recover(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let jitter_seed = ctx.system().random();
        let (name, driver) = self.factory.recover(&self.name, jitter_seed).await?;

        // Discovery identifies an endpoint by its actor name.
        let child = ctx
            .spawn(&*name, once(driver))
            .restart(RestartType::Temporary)
            .await?;
        ctx.watch_with(&child, RecoveryMsg::Recover);

        self.child = Some(child);
        self.retry.reset();
        self.warnings.reset();

        Ok(())
    }
}

/// Returns whether a retry of the recovery cannot help: the journal has failed, the replica has
/// stopped or halted, or another process has taken over the database.
fn is_permanent(failure: &Failure) -> bool {
    #[cfg(feature = "postgres")]
    if let Some(super::DatabaseError::Fenced(_)) = (**failure).downcast_ref() {
        return true;
    }

    let has_replica_stopped = matches!(
        (**failure).downcast_ref(),
        Some(ProposeError::Stopped | ProposeError::Halted(_))
    );
    has_replica_stopped || (**failure).downcast_ref::<JournalError>().is_some()
}

impl<O: Recover + Sync> Actor for RecoverySupervisor<O> {
    type Msg = RecoveryMsg<O::Host>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.recover(ctx).await
    }

    async fn handle(
        &mut self,
        message: RecoveryMsg<O::Host>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match (message, &self.child) {
            (RecoveryMsg::Forward(forwarded), Some(child)) => drop(child.tell(forwarded).await),
            (RecoveryMsg::Forward(_), None) => {}
            (RecoveryMsg::Recover, _) => {
                self.child = None;
                if let Err(failure) = self.recover(ctx).await {
                    if is_permanent(&failure) {
                        return Err(failure);
                    }

                    if let Some(suppressed) = self.warnings.admit() {
                        tracing::error!(
                            endpoint = &*self.name,
                            failure = format_args!("{failure:#}"),
                            suppressed,
                            "two-phase commit recovery failed; retrying"
                        );
                    }

                    ctx.set_timer("recover", self.retry.next_delay(), RecoveryMsg::Recover)?;
                }
            }
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
