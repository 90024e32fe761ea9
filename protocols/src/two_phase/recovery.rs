//! [`RecoverySupervisor`]: opens a party again whenever it has failed.

use std::sync::Arc;
use std::time::Duration;

use greenroom::supervision::RestartType;
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, SpawnError, System};

use super::discovery::{PartyName, validate_name};
use crate::driver::{Driver, DriverMsg, Host};
use crate::factory::once;
use crate::journal::JournalError;
use crate::replicated_log::ProposeError;

/// Between two attempts.
const RECOVERY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What can be opened again with what it has kept, whatever was under way.
pub(super) trait Recover: Send + 'static {
    type Host: Host;

    /// Finds what it has kept under this name, and goes on with it: as whom, and what does so.
    fn recover(
        &self,
        name: &PartyName,
    ) -> impl Future<Output = Result<(PartyName, Driver<Self::Host>), Failure>> + Send;
}

/// What a caretaker is told.
pub(super) enum RecoveryMsg<H: Host> {
    /// To pass this on to who is there; nobody answers if there is nobody.
    Forward(DriverMsg<H>),
    /// It is time to open it again.
    Recover,
}

/// Opens a party, and again whenever it has failed.
pub(super) struct RecoverySupervisor<O: Recover> {
    name: PartyName,
    factory: Arc<O>,
    child: Option<ActorRef<DriverMsg<O::Host>>>,
}

impl<O: Recover + Sync> RecoverySupervisor<O> {
    pub(super) async fn spawn(
        system: &System,
        name: &str,
        factory: O,
    ) -> Result<ActorRef<RecoveryMsg<O::Host>>, SpawnError> {
        let valid_name = validate_name(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let factory = Arc::new(factory);
        let supervisor = move || Self {
            name: Arc::clone(&valid_name),
            factory: Arc::clone(&factory),
            child: None,
        };
        let supervisor = system.spawn(format!("two-phase-{name}"), supervisor);
        let supervisor = supervisor.restart(RestartType::Temporary).await?;
        system.watch_critical(&supervisor);
        Ok(supervisor)
    }

    async fn recover(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let (name, driver) = self.factory.recover(&self.name).await?;
        // The others know it by this name.
        let child = ctx.spawn(&*name, once(driver));
        let child = child.restart(RestartType::Temporary).await?;
        ctx.watch_with(&child, RecoveryMsg::Recover);
        self.child = Some(child);
        Ok(())
    }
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
                    // Such a journal will not work again, nor will such a log.
                    let is_fatal = matches!(
                        failure.downcast_ref(),
                        Some(ProposeError::Stopped | ProposeError::Halted(_))
                    );
                    #[cfg(feature = "postgres")]
                    let is_fatal = is_fatal
                        || matches!(
                            failure.downcast_ref(),
                            Some(super::DatabaseError::Fenced(_))
                        );
                    if is_fatal || failure.downcast_ref::<JournalError>().is_some() {
                        return Err(failure);
                    }
                    tracing::error!(party = &*self.name, %failure, "two-phase commit recovery failed; retrying");
                    ctx.set_timer("recover", RECOVERY_RETRY_DELAY, RecoveryMsg::Recover)?;
                }
            }
        }
        Ok(())
    }
}
