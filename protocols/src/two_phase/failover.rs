//! Who goes on for a coordinator whose node is gone.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::future::select;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, Failure, System};
use greenroom_protocols_core::two_phase::TwoPhaseConfig;
use tokio::time::{Instant, sleep};

use super::coordinator::{CoordinatorFactory, CoordinatorHost};
use super::decision_log::DecisionBackend;
use super::decision_log::DecisionLog;
use super::discovery::{PartyName, registered_names};
use super::recovery::Recover;
use crate::driver::DriverMsg;
use crate::factory::once;
use crate::replicated_log::{KillOnDrop, ReplicatedLog};

/// A coordinator that nobody has seen for so long is gone. Its node takes less than that to begin
/// again.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

const FAILOVER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Goes on for coordinators whose node is gone, as long as this one leads the log in which they
/// [write down](super::Coordinator::on) what they decide: participants in doubt hear what has
/// become of their transactions, and those that nobody has decided are aborted. Call it at each
/// node. A coordinator that comes back takes over again.
///
/// It ends when the log's replica does.
///
/// # Cancel safety
///
/// Dropped, it goes on for nobody.
pub async fn run_coordinator_failover(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: TwoPhaseConfig,
) {
    while let Ok(leadership) = log.wait_for_leadership().await {
        let failover = pin!(replace_lost_coordinators(system, log, &config));
        select(pin!(leadership.lost()), failover).await;
    }
}

/// Looks for coordinators that are gone, and goes on for them.
async fn replace_lost_coordinators(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: &TwoPhaseConfig,
) {
    // Since when nobody has seen them.
    let mut missing_since = BTreeMap::new();
    let mut replacements: BTreeMap<PartyName, KillOnDrop<DriverMsg<CoordinatorHost>>> =
        BTreeMap::new();
    loop {
        sleep(FAILOVER_POLL_INTERVAL).await;
        let names =
            log.read(|decisions: &DecisionLog| decisions.coordinators().collect::<Vec<_>>());
        let Ok(names) = names.await else { continue };
        let registered = registered_names(system);
        let instance_count =
            |name: &PartyName| registered.iter().filter(|other| *other == name).count();
        // One that is there twice has come back.
        replacements
            .retain(|name, replacement| instance_count(name) < 2 && !replacement.0.is_stopped());
        missing_since.retain(|name, _| instance_count(name) == 0);
        for (base_name, name) in names
            .into_iter()
            .filter(|(_, name)| instance_count(name) == 0)
        {
            let since = *missing_since
                .entry(PartyName::clone(&name))
                .or_insert_with(Instant::now);
            if since.elapsed() < FAILOVER_TIMEOUT {
                continue;
            }
            match spawn_replacement(system, log, config, &base_name).await {
                Ok(replacement) => drop(replacements.insert(name, KillOnDrop(replacement))),
                Err(failure) => tracing::error!(%name, %failure, "nobody decides for it"),
            }
        }
    }
}

async fn spawn_replacement(
    system: &System,
    log: &ReplicatedLog<DecisionLog>,
    config: &TwoPhaseConfig,
    name: &PartyName,
) -> Result<ActorRef<DriverMsg<CoordinatorHost>>, Failure> {
    tracing::info!(%name, "this node goes on for a coordinator that is gone");
    let factory = CoordinatorFactory {
        backend: DecisionBackend::Log(log.clone()),
        config: config.clone(),
        new_journal_id: system.random(),
    };
    let (name, driver) = factory.recover(name).await?;
    let driver = system
        .spawn(&*name, once(driver))
        .restart(RestartType::Temporary);
    Ok(driver.await?)
}
