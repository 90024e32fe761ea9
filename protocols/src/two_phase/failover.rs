//! Coordinator failover: starts replacements for coordinators whose nodes have failed.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, join, select};
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, Failure, System};
use greenroom_protocols_core::two_phase::TwoPhaseConfig;
use greenroom_resilience::logging;
use tokio::time::{Instant, sleep};

use super::coordinator::{CoordinatorFactory, CoordinatorHost};
use super::decision_log::{DecisionBackend, DecisionLog, DecisionLogCommand};
use super::discovery::{EndpointName, registered_names};
use super::recovery_supervisor::Recover;
use super::requests::expire_requests;
use crate::actor_factory::once;
use crate::host::DriverMsg;
use crate::replicated_log::{KillOnDrop, ReplicatedLog};

/// The time for which a coordinator must be missing before it is replaced. This is longer than a
/// node takes to restart.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

const FAILOVER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of replacements above which the oldest are retired. A cluster whose nodes keep their
/// names rarely has this many, and so answers a participant however long that was down.
const MAX_REPLACEMENTS: usize = 64;

/// The time that participants have to ask a replacement before it can be retired.
const MIN_REPLACEMENT_AGE: Duration = Duration::from_secs(60 * 60);

/// A coordinator that runs in place of a missing one.
struct Replacement {
    actor: KillOnDrop<DriverMsg<CoordinatorHost>>,
    /// The command that retires the coordinator, unless it has started again.
    retire: DecisionLogCommand,
    /// The time from which it can be retired.
    keep_until: Instant,
}

/// Runs coordinator failover whenever this node is the leader of `log`. Call it on every replica of
/// the log.
///
/// The leader starts a replacement for each coordinator that was opened with
/// [`open_replicated`](super::CoordinatorExt::open_replicated) and has been missing for 10 s. The
/// replacement reports decided outcomes to in-doubt participants and aborts undecided transactions.
/// If the original coordinator returns, it takes over again.
///
/// Nodes that come and go under new names would leave ever more replacements. Beyond 64, those that
/// have run for an hour and delivered all their decisions are retired, oldest first.
///
/// The leader also expires the request IDs of transactions. Returns when the local replica stops.
///
/// # Cancel safety
///
/// Dropping the future stops the replacement coordinators that it started.
pub async fn run_coordinator_failover(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: TwoPhaseConfig,
) {
    run_coordinator_failover_boxed(system, log, config).await
}

fn run_coordinator_failover_boxed<'a>(
    system: &'a System,
    log: &'a ReplicatedLog<DecisionLog>,
    config: TwoPhaseConfig,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let fail_over = async {
            while let Ok(leadership) = log.wait_for_leadership().await {
                let failover = pin!(replace_lost_coordinators(system, log, &config));
                select(pin!(leadership.lost()), failover).await;
            }
        };

        // If each lapse of the lease began the minute again, the IDs might never expire.
        let retention = config.values().request_retention;
        let expire = async {
            while let Ok(leadership) = log.wait_for_leadership().await {
                let expiry = pin!(expire_requests(log, retention));
                select(pin!(leadership.lost_for(FAILOVER_TIMEOUT)), expiry).await;
            }
        };

        join(fail_over, expire).await;
    })
}

/// Polls for missing coordinators and starts a replacement for each.
async fn replace_lost_coordinators(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: &TwoPhaseConfig,
) {
    let mut missing_since = BTreeMap::new();
    let mut replacements: BTreeMap<EndpointName, Replacement> = BTreeMap::new();
    loop {
        sleep(FAILOVER_POLL_INTERVAL).await;
        retire_oldest(log, &mut replacements).await;

        // A local read sends no messages, and the next one finds what it has missed.
        let read =
            log.read_local(|decisions: &DecisionLog| decisions.coordinators().collect::<Vec<_>>());
        let Ok(coordinators) = read.await else {
            continue;
        };

        let registered = registered_names(system);
        let instance_count =
            |name: &EndpointName| registered.iter().filter(|other| *other == name).count();

        // A second instance means that the original coordinator has returned.
        replacements.retain(|name, replacement| {
            instance_count(name) < 2 && !replacement.actor.0.is_stopped()
        });
        missing_since.retain(|name, _| instance_count(name) == 0);

        for coordinator in coordinators {
            let name = coordinator.qualified_name;
            if instance_count(&name) > 0 {
                continue;
            }

            let since = *missing_since
                .entry(EndpointName::clone(&name))
                .or_insert_with(Instant::now);
            if since.elapsed() < FAILOVER_TIMEOUT {
                continue;
            }

            match spawn_replacement(system, log, config, &coordinator.name).await {
                Ok(actor) => {
                    let replacement = Replacement {
                        actor: KillOnDrop(actor),
                        // The start of the replacement has begun the next epoch.
                        retire: DecisionLogCommand::Retire(coordinator.name, coordinator.epoch + 1),
                        keep_until: Instant::now() + MIN_REPLACEMENT_AGE,
                    };
                    replacements.insert(name, replacement);
                }
                Err(failure) => logging::error!(
                    %name, failure = format_args!("{failure:#}"),
                    "coordinator failover failed; its transactions remain in doubt"
                ),
            }
        }
    }
}

/// Retires at most one replacement, if there are too many.
async fn retire_oldest(
    log: &ReplicatedLog<DecisionLog>,
    replacements: &mut BTreeMap<EndpointName, Replacement>,
) {
    if replacements.len() <= MAX_REPLACEMENTS {
        return;
    }

    let now = Instant::now();
    let oldest = replacements
        .iter_mut()
        .filter(|(_, replacement)| replacement.keep_until <= now)
        .min_by_key(|(_, replacement)| replacement.keep_until);
    let Some((name, oldest)) = oldest else {
        return;
    };

    // If this one cannot be retired yet, the others get their turn first.
    oldest.keep_until = now + MIN_REPLACEMENT_AGE;
    if let Ok(Some(_)) = log.propose(&oldest.retire).await {
        logging::info!(%name, "retired the replacement for a missing two-phase commit coordinator");
        let name = EndpointName::clone(name);
        replacements.remove(&name);
    }
}

async fn spawn_replacement(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: &TwoPhaseConfig,
    name: &EndpointName,
) -> Result<ActorRef<DriverMsg<CoordinatorHost>>, Failure> {
    logging::info!(%name, "starting a replacement for a missing two-phase commit coordinator");
    let factory = CoordinatorFactory {
        backend: DecisionBackend::Log(log.clone()),
        config: config.clone(),
        new_journal_id: system.random(),
    };

    let (name, driver) = factory.recover(name, system.random()).await?;
    let actor = system
        .spawn(&*name, once(driver))
        .restart(RestartType::Temporary)
        .await?;
    Ok(actor)
}
