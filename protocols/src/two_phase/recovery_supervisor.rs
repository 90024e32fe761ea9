//! [`RecoverySupervisor`]: recovers a coordinator or participant from storage after each failure.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use greenroom::supervision::RestartType;
use greenroom::{
    Actor, ActorRef, ActorResult, Context, Failure, Reply, SpawnError, StopReason, System,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::sleep;

use super::discovery::{EndpointName, validate_name};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg, Host, Retry};
use crate::journal::JournalError;
use crate::lock::{HeldLock, Locks, acquire_unless_in_use, acquire_when_free};
use crate::replicated_log::{ProposeError, ReplicatedLog};

/// The delays between attempts to recover a failed coordinator or participant.
const RECOVERY_RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(1);

/// How long a crashed node keeps the participant of a shared resource. If it was only paused, the
/// resource fences it.
const ACTIVE_LOCK_TTL: Duration = Duration::from_secs(5);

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

    /// Lets `actor` finish its transactions before it is stopped. Takes at most twice the
    /// `stop_grace` of `system`.
    fn drain(
        actor: &ActorRef<DriverMsg<Self::Host>>,
        system: &System,
    ) -> impl Future<Output = ActorResult> + Send;
}

/// A message to the [`RecoverySupervisor`].
pub(super) enum RecoveryMsg<H: Host> {
    /// Forwards a message to the supervised coordinator or participant. If that is not running, the
    /// message is dropped without a reply.
    Forward(DriverMsg<H>),
    /// Restarts the supervised coordinator or participant from its durable state, because it
    /// terminated or the previous recovery attempt failed.
    Recover,
    IsStandby(Reply<bool>),
    /// This standby has got the lock, and becomes active.
    Acquired(Box<HeldLock>),
    /// The lease with this fencing token has ended.
    LockLost(u64),
}

/// An actor that supervises a two-phase commit coordinator or participant, and restarts it from its
/// durable state after each failure.
pub(super) struct RecoverySupervisor<O: Recover> {
    name: EndpointName,
    factory: Arc<O>,
    child: Option<ActorRef<DriverMsg<O::Host>>>,
    /// The table with the lock that decides which node is active, if several can be.
    locks: Option<ReplicatedLog<Locks>>,
    lock: Option<HeldLock>,
    retry: Retry,
    warnings: WarningLimiter,
}

impl<O: Recover + Sync> RecoverySupervisor<O> {
    pub(super) async fn spawn(
        system: &System,
        name: &str,
        factory: O,
        locks: Option<ReplicatedLog<Locks>>,
    ) -> Result<ActorRef<RecoveryMsg<O::Host>>, SpawnError> {
        let valid_name = validate_name(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let factory = Arc::new(factory);
        let retry_system = system.clone();
        let new_supervisor = move || Self {
            name: Arc::clone(&valid_name),
            factory: Arc::clone(&factory),
            child: None,
            locks: locks.clone(),
            lock: None,
            retry: Retry::new(RECOVERY_RETRY_DELAYS, &retry_system),
            warnings: WarningLimiter::default(),
        };

        let supervisor = system
            .spawn(format!("two-phase-{name}"), new_supervisor)
            .restart(RestartType::Temporary)
            .stop_grace(system.stop_grace().saturating_mul(3))
            .essential()
            .await?;

        Ok(supervisor)
    }

    async fn recover(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let jitter_seed = ctx.system().random();
        let mut recovered = self.factory.recover(&self.name, jitter_seed).await;
        if self.lock.is_some() && recovered.as_ref().is_err_and(is_fenced) {
            // Another node was active in between, but now this one has the right to take over.
            recovered = self.factory.recover(&self.name, jitter_seed).await;
        }
        let (name, driver) = recovered?;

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

    /// Recovers, or arranges another attempt.
    async fn try_recover(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let Err(failure) = self.recover(ctx).await else {
            return Ok(());
        };

        if is_permanent(&failure) || (self.locks.is_none() && is_fenced(&failure)) {
            return Err(failure);
        }

        if let Some(suppressed) = self.warnings.admit() {
            logging::error!(
                endpoint = &*self.name,
                failure = format_args!("{failure:#}"),
                suppressed,
                "two-phase commit recovery failed; retrying"
            );
        }

        let delay = self.retry.next_delay();
        if self.locks.is_some() {
            // Another node may be able to reach the resource.
            return self.stand_by(delay, ctx);
        }

        Ok(ctx.set_timer("recover", delay, RecoveryMsg::Recover)?)
    }

    const fn is_standby(&self) -> bool {
        self.locks.is_some() && self.lock.is_none()
    }

    fn lock_name(&self) -> String {
        format!("greenroom/participants/{}", self.name)
    }

    /// Releases the lock, and waits for it again after `delay`.
    fn stand_by(&mut self, delay: Duration, ctx: &mut Context<Self>) -> ActorResult {
        debug_assert!(
            self.child.is_none(),
            "a standby must not run the participant"
        );
        self.lock = None;

        let locks = self.locks.clone().expect("only a replica stands by");
        let name = self.lock_name();
        let acquire = async move {
            sleep(delay).await;
            Box::new(acquire_when_free(&locks, &name, ACTIVE_LOCK_TTL).await)
        };

        ctx.pipe_until_stop(acquire, |lock| {
            RecoveryMsg::Acquired(lock.expect("waiting for a lock does not panic"))
        })?;
        Ok(())
    }

    fn hold(&mut self, lock: HeldLock, ctx: &mut Context<Self>) -> ActorResult {
        let epoch = lock.epoch();
        ctx.pipe_until_stop(lock.keep_alive(), move |_| RecoveryMsg::LockLost(epoch))?;
        self.lock = Some(lock);
        Ok(())
    }

    async fn handle_lock_lost(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        logging::warn!(
            participant = &*self.name,
            "participant has lost its lock; standing by"
        );
        if let Some(child) = self.child.take() {
            ctx.unwatch(&child);
            child.kill();
            child.terminated().await;
        }

        self.stand_by(Duration::ZERO, ctx)
    }
}

/// Returns whether another process has taken over the database.
fn is_fenced(failure: &Failure) -> bool {
    #[cfg(feature = "postgres")]
    if let Some(super::DatabaseError::Fenced(_)) = (**failure).downcast_ref() {
        return true;
    }

    let _ = failure;
    false
}

/// Returns whether a retry of the recovery cannot help: the journal has failed, or the replica has
/// stopped or halted.
fn is_permanent(failure: &Failure) -> bool {
    let has_replica_stopped = matches!(
        (**failure).downcast_ref(),
        Some(ProposeError::Stopped | ProposeError::Halted(_))
    );
    has_replica_stopped || (**failure).downcast_ref::<JournalError>().is_some()
}

impl<O: Recover + Sync> Actor for RecoverySupervisor<O> {
    type Msg = RecoveryMsg<O::Host>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(locks) = &self.locks {
            // During an outage of the log, the node starts as a standby.
            let lock = acquire_unless_in_use(locks, &self.lock_name(), ACTIVE_LOCK_TTL).await;
            let Ok(Some(lock)) = lock else {
                logging::info!(
                    participant = &*self.name,
                    "participant is a standby on this node"
                );
                return self.stand_by(Duration::ZERO, ctx);
            };

            self.hold(lock, ctx)?;
        }

        self.recover(ctx).await
    }

    async fn stopping(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        match &self.child {
            Some(child) if !child.is_stopped() => O::drain(child, &ctx.system()).await,
            _ => Ok(()),
        }
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if let Some(lock) = self.lock.take() {
            lock.release_before_stop().await;
        }
        Ok(())
    }

    async fn handle(
        &mut self,
        message: RecoveryMsg<O::Host>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match message {
            RecoveryMsg::Forward(forwarded) => {
                if let Some(child) = &self.child {
                    drop(child.tell(forwarded).await);
                }
            }
            RecoveryMsg::IsStandby(reply) => reply.send(self.is_standby()),
            // There is nothing to recover for during a stop, or without the lock.
            RecoveryMsg::Recover if ctx.myself().is_stopped() || self.is_standby() => {}
            RecoveryMsg::Recover => {
                self.child = None;
                self.try_recover(ctx).await?;
            }
            RecoveryMsg::Acquired(lock) => {
                logging::info!(
                    participant = &*self.name,
                    "participant takes over on this node"
                );
                self.hold(*lock, ctx)?;
                self.try_recover(ctx).await?;
            }
            RecoveryMsg::LockLost(epoch) => {
                if self.lock.as_ref().is_some_and(|lock| lock.epoch() == epoch) {
                    self.handle_lock_lost(ctx).await?;
                }
            }
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
