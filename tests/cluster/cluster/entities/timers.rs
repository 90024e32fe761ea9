//! The timers of durable entities: handlers that change them, retries, clock steps and placement.

use std::time::Duration;

use futures::future::try_join_all;
use greenroom::cluster::ClusterBuilder;
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{ClockAhead, ClockBehind};
use greenroom::testkit::Simulation;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::shop::{assert_contains, simulation};

const SECOND: Duration = Duration::from_secs(1);

/// What the handler of a tick does, besides recording it.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Action {
    Nothing,
    SnoozeTwice,
    Cancel,
    FailFor(Duration),
    Take(Duration),
}

/// Stores the number of missed ticks for each tick.
struct Alarm;

#[entity(name = "alarms", key = u32, state = Vec<u64>)]
impl Alarm {
    #[message]
    fn once(&self, delay: Duration, action: Action, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("alarm", Schedule::after(delay)).ring(action);
    }

    #[message]
    fn every(&self, period: Duration, action: Action, ctx: &mut EntityContext<Self>) {
        let schedule = Schedule::after(SECOND).every(period);
        ctx.set_timer("alarm", schedule).ring(action);
    }

    #[message]
    async fn ring(&self, action: Action, ctx: &mut EntityContext<Self>) -> ActorResult {
        let tick = ctx.tick().expect("only timers ring").clone();
        ctx.state_mut().push(tick.missed);

        match action {
            Action::SnoozeTwice if ctx.state().len() <= 2 => self.once(SECOND, action, ctx),
            Action::Cancel => assert!(ctx.cancel_timer("alarm")),
            Action::FailFor(outage) if ctx.now() < tick.due + outage => {
                return Err(Failure::message("the database is down"));
            }
            Action::Take(duration) => sleep(duration).await,
            _ => {}
        }

        Ok(())
    }

    #[message]
    fn missed(&self, ctx: &mut EntityContext<Self>) -> Vec<u64> {
        ctx.state().clone()
    }
}

type Alarms = DurableEntities<Alarm>;

async fn host(cluster: Cluster) -> Alarms {
    let alarms = cluster.durable::<Alarm>(|_| Alarm).await;
    alarms.expect("start the alarms")
}

fn few_shards(_: usize, builder: ClusterBuilder) -> ClusterBuilder {
    builder.toml("sharding.shard_count = 8")
}

fn one_node() -> Simulation<Alarms> {
    simulation(1, host).configure(few_shards)
}

async fn ticks(alarms: &Alarms, key: u32) -> Vec<u64> {
    alarms.get(&key).missed().await.expect("an answer")
}

#[test]
fn entity_changes_its_own_timer_while_it_handles_the_tick() {
    one_node().run(0..1, async |sim| {
        let alarms = sim.node(0).await;
        let snooze = alarms.get(&1).once(SECOND, Action::SnoozeTwice);
        snooze.await.unwrap();
        alarms.get(&2).every(SECOND, Action::Cancel).await.unwrap();
        sleep(6 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await.len(), 3);
        assert_eq!(ticks(&alarms, 2).await.len(), 1);
    });
}

#[test]
fn timers_fire_although_no_voter_uses_entities() {
    let setup = async |cluster: Cluster| match cluster.node().name() {
        "n0" => None,
        _ => Some(host(cluster.clone()).await),
    };

    let one_voter = |_, builder: ClusterBuilder| builder.voters([("n0", "n0:7000")]);
    let nodes = simulation(2, setup).configure(few_shards);
    nodes.configure(one_voter).run(0..1, async |sim| {
        let alarms = Option::clone(&*sim.node(1).await).unwrap();
        alarms.get(&1).once(SECOND, Action::Nothing).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await, [0]);
    });
}

#[test]
fn failing_tick_is_retried_with_backoff_and_shows_in_the_metrics() {
    one_node().run(0..1, async |sim| {
        let alarms = sim.node(0).await;
        let cluster = sim.cluster(0).await;
        let statistic = async |name: &str| {
            let samples = &cluster.inspect().await.statistics["entities"]["alarms"];
            samples
                .iter()
                .find(|sample| sample.name == name)
                .unwrap()
                .value
        };

        let action = Action::FailFor(8 * SECOND);
        alarms.get(&1).once(Duration::ZERO, action).await.unwrap();
        sleep(SECOND * 15 / 2).await;

        let failures = statistic("greenroom_entity_delivery_failures_total").await;
        assert!((6..15).contains(&failures), "{failures} failures");
        assert_eq!(statistic("greenroom_entity_backlog_age_seconds").await, 7);

        eventually("it rings", async || ticks(&alarms, 1).await == [0]).await;
        sim.settle().await;
        assert_eq!(statistic("greenroom_entity_backlog_age_seconds").await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn slow_entities_do_not_delay_the_timer_of_another() {
    one_node().run(0..1, async |sim| {
        let alarms = sim.node(0).await;
        let slow =
            (1..=300).map(|key: u32| alarms.get(&key).once(SECOND, Action::Take(5 * SECOND)));
        try_join_all(slow).await.unwrap();
        alarms.get(&0).once(SECOND, Action::Nothing).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(ticks(&alarms, 0).await, [0]);
    });
}

#[test]
fn clock_steps_neither_repeat_ticks_nor_cause_bursts() {
    one_node().run(0..1, async |sim| {
        let alarms = sim.node(0).await;
        let call = alarms.get(&1).every(10 * SECOND, Action::Nothing);
        call.await.unwrap();
        sim.inject(ClockAhead(0, 3_595 * SECOND));
        sleep(2 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await, [359]);

        // The next tick was 4 s away.
        sim.inject(ClockBehind(0, 20 * SECOND));
        sleep(23 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await, [359]);

        sleep(2 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await, [359, 0]);
    });
}

#[test]
fn invalid_schedule_fails_its_command_and_an_endless_period_fires_once() {
    one_node().run(0..1, async |sim| {
        let alarms = sim.node(0).await;
        let alarm = alarms.get(&1);
        for (call, reason) in [
            (
                alarm.every(Duration::ZERO, Action::Nothing),
                "at least 1 ms",
            ),
            (alarm.once(Duration::MAX, Action::Nothing), "year 10000"),
        ] {
            assert_contains(&call.await.unwrap_err().to_string(), &[reason]);
        }

        alarm.every(Duration::MAX, Action::Nothing).await.unwrap();
        sleep(3 * SECOND).await;
        assert_eq!(ticks(&alarms, 1).await, [0]);
    });
}
