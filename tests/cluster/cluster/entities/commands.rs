//! Commands to durable entities: atomic commits, request IDs, failover and subscriptions.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join, join_all, join5};
use greenroom::cluster::{ClusterBuilder, ClusterError};
use greenroom::durable::{CommandError, DurableConfig, EntityRef, Schedule, Update};
use greenroom::prelude::*;
use greenroom::resilience::Deadline;
use greenroom::saga::SagaName;
use greenroom::testkit::ClusterFault::{Crash, Delay, SlowDisk, Stop};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The part of an entity that is not stored, which shows where and when it was loaded.
#[derive(Clone, Copy)]
struct Site {
    node: usize,
    visits: u64,
}

impl Site {
    const FIRST: Self = Self { node: 0, visits: 0 };

    /// Returns the node, and the number of these calls since the entity was loaded.
    const fn visit(&mut self) -> (usize, u64) {
        self.visits += 1;
        (self.node, self.visits)
    }
}

struct Counter(Site);

#[entity(name = "counters", state = u64, derive(Debug, PartialEq))]
impl Counter {
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state_mut() += amount;
        *ctx.state()
    }

    #[message]
    fn add_all(&self, amounts: HashMap<String, u64>, ctx: &mut EntityContext<Self>) -> u64 {
        self.add(amounts.into_values().sum(), ctx)
    }

    #[message]
    fn add_and_reject(&self, ctx: &mut EntityContext<Self>) -> Result<u64, String> {
        self.add(100, ctx);
        Err("rejected".to_owned())
    }

    #[message]
    fn value(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }

    #[message]
    fn time_left(&self) -> Option<Duration> {
        Deadline::current().map(Deadline::remaining)
    }

    #[message]
    fn locate_counter(&mut self) -> (usize, u64) {
        self.0.visit()
    }
}

/// Hides from the macro that a reply is a `Result`.
type Verdict = Result<u64, String>;

/// A reason why a handler that succeeds has no commit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Flaw {
    Oversized,
    TimerName,
    RecipientKey,
}

struct Journal(Site);

#[entity(name = "journals", state = Vec<u64>, event = u64, derive(Debug, PartialEq))]
impl Journal {
    fn apply(state: &mut Vec<u64>, event: &u64) {
        state.push(*event);
    }

    #[message]
    fn record(&self, value: u64, ctx: &mut EntityContext<Self>) -> usize {
        ctx.persist(value).len()
    }

    /// Returns the state, and whether the timer of `stage` is set.
    #[message]
    fn contents(&self, ctx: &mut EntityContext<Self>) -> (Vec<u64>, bool) {
        (ctx.state().clone(), ctx.has_timer("later"))
    }

    /// Sends a message, sets a timer, and persists `event` if there is one.
    #[message]
    fn stage(&self, event: Option<u64>, ctx: &mut EntityContext<Self>) {
        if let Some(event) = event {
            ctx.persist(event);
        }
        ctx.send::<Counter>("witness").add(1);
        ctx.set_timer("later", Schedule::after(ms(200))).record(77);
    }

    #[message]
    fn reject(&self, event: Option<u64>, ctx: &mut EntityContext<Self>) -> Result<u64, String> {
        self.stage(event, ctx);
        Err("rejected".to_owned())
    }

    #[message]
    fn reject_by_alias(&self, event: Option<u64>, ctx: &mut EntityContext<Self>) -> Verdict {
        self.reject(event, ctx)
    }

    #[message]
    fn fail(&self, event: Option<u64>, ctx: &mut EntityContext<Self>) -> Result<u64, Failure> {
        self.stage(event, ctx);
        Err(Failure::message("out of ink"))
    }

    #[message]
    fn spoil(&self, event: Option<u64>, flaw: Flaw, ctx: &mut EntityContext<Self>) {
        self.stage(event, ctx);
        match flaw {
            Flaw::Oversized => {
                let amounts = HashMap::from([("x".repeat(1_000_000), 1)]);
                ctx.send::<Counter>("witness").add_all(amounts);
            }
            Flaw::TimerName => ctx.set_timer("", Schedule::after(ms(200))).record(78),
            Flaw::RecipientKey => ctx.send::<Counter>("").add(1),
        }
    }

    #[message]
    fn publish(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(SagaName::<_>::new("publications"), ctx.key(), ctx.state());
    }

    #[message]
    fn locate_journal(&mut self) -> (usize, u64) {
        self.0.visit()
    }
}

struct Member {
    cluster: Cluster,
    counters: DurableEntities<Counter>,
    journals: DurableEntities<Journal>,
}

impl Member {
    async fn statistic(&self, entity_type: &str, name: &str) -> u64 {
        let name = format!("greenroom_entity_{name}");
        let samples = &self.cluster.inspect().await.statistics["entities"][entity_type];
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the metric exists").value
    }
}

fn few_shards(_: usize, builder: ClusterBuilder) -> ClusterBuilder {
    builder.toml("sharding.shard_count = 6")
}

fn hosts(nodes: usize, config: DurableConfig) -> Simulation<Member> {
    let setup = async move |cluster: Cluster| {
        let node = cluster.node().name()[1..].parse().expect("a name like n0");
        let site = Site { node, visits: 0 };
        let counters = cluster.durable_with::<Counter>(config.clone(), move |_| Counter(site));

        let counters = counters.await?;
        let journals = cluster.durable_with::<Journal>(config.clone(), move |_| Journal(site));
        let journals = journals.await?;
        Ok::<_, ClusterError>(Member {
            cluster,
            counters,
            journals,
        })
    };

    let simulation = Simulation::new(nodes, setup);
    simulation.configure(few_shards).repeat_every(0)
}

fn one_host() -> Simulation<Member> {
    hosts(1, DurableConfig::default())
}

/// Returns a node that has opened the store, but hosts no type.
fn bare_node() -> Simulation<Cluster> {
    let setup = async |cluster: Cluster| {
        cluster.entity_runtime().await?;
        Ok::<_, ClusterError>(cluster)
    };
    let simulation = Simulation::new(1, setup);
    simulation.configure(few_shards).repeat_every(0)
}

/// Kills the only node, and returns its handles after the restart.
async fn restart(sim: &SimulatedCluster<Member>) -> Rc<Member> {
    sim.inject_for(Crash(0), ms(100)).await;
    sim.settle().await;
    sim.node(0).await
}

async fn record_all(journal: &EntityRef<Journal>, values: impl IntoIterator<Item = u64>) {
    for value in values {
        journal.record(value).await.expect("the event is stored");
    }
}

fn up_to(last: u64) -> Vec<u64> {
    (1..=last).collect()
}

#[track_caller]
fn assert_failed<T: std::fmt::Debug>(result: Result<T, CommandError>, reason: &str) {
    assert!(
        matches!(&result, Err(CommandError::Failed(text)) if text.contains(reason)),
        "expected {reason:?}, got {result:?}"
    );
}

#[test]
fn state_survives_passivation_and_a_restart() {
    // Without a snapshot, exactly at one, and beyond two with more events than a load's first page.
    const JOURNALS: [(&str, u64); 4] = [("a", 3), ("b", 20), ("c", 41), ("d", 58)];

    let config = DurableConfig::default()
        .snapshot_interval(20)
        .passivate_after(ms(500));
    hosts(1, config).run(0..1, async |sim| {
        let node = sim.node(0).await;
        let counter = node.counters.get("a");
        assert_eq!(counter.add(5).await, Ok(5));
        assert_eq!(counter.locate_counter().await, Ok((0, 1)));

        for (key, len) in JOURNALS {
            let journal = node.journals.get(key);
            record_all(&journal, 1..=len).await;
            assert_eq!(journal.locate_journal().await, Ok((0, 1)));
        }

        sleep(ms(1_500)).await;
        assert_eq!(counter.locate_counter().await, Ok((0, 1)), "not passivated");
        assert_eq!(counter.add(2).await, Ok(7));

        for (key, len) in JOURNALS {
            let journal = node.journals.get(key);
            assert_eq!(journal.locate_journal().await, Ok((0, 1)), "not passivated");
            assert_eq!(journal.contents().await, Ok((up_to(len), false)));
            record_all(&journal, [len + 1]).await;
        }

        let node = restart(sim).await;
        assert_eq!(node.counters.get("a").value().await, Ok(7));
        assert_eq!(node.counters.get("b").value().await, Ok(0));

        for (key, len) in JOURNALS {
            let contents = node.journals.get(key).contents().await;
            assert_eq!(contents, Ok((up_to(len + 1), false)));
        }
    });
}

#[test]
fn command_that_is_rejected_or_fails_stores_nothing() {
    const FLAWS: [(Flaw, &str); 3] = [
        (Flaw::Oversized, "the store's limit"),
        (Flaw::TimerName, "the name of a timer"),
        (Flaw::RecipientKey, "1 to 1024 bytes"),
    ];

    one_host().run(0..1, async |sim| {
        let node = sim.node(0).await;
        let journal = node.journals.get("a");
        let rejected = Ok(Err("rejected".to_owned()));

        // Changes that were left behind would become part of the next commit.
        let mut len = 0;
        let mut commit_next = async || {
            assert_eq!(journal.contents().await, Ok((up_to(len), false)));
            len += 1;
            record_all(&journal, [len]).await;
        };
        commit_next().await;

        // Without an event, the entity is not loaded again, which would hide what it has kept.
        for event in [Some(99), None] {
            assert_eq!(journal.reject(event).await, rejected);

            commit_next().await;
            assert_eq!(journal.reject_by_alias(event).await, rejected);

            commit_next().await;
            assert_failed(journal.fail(event).await, "out of ink");

            commit_next().await;
            for (flaw, reason) in FLAWS {
                assert_failed(journal.spoil(event, flaw).await, reason);
                commit_next().await;
            }
        }

        assert_eq!(node.statistic("journals", "commits_total").await, len);
        let counter = node.counters.get("a");
        assert_eq!(counter.add(1).await, Ok(1));
        assert_eq!(counter.add_and_reject().await, rejected);
        assert_eq!(counter.add(1).await, Ok(2));

        let node = restart(sim).await;
        let journal = node.journals.get("a");
        let witness = node.counters.get("witness");
        sleep(ms(500)).await;
        assert_eq!(journal.contents().await, Ok((up_to(len), false)));
        assert_eq!(witness.value().await, Ok(0));

        // The same changes have an effect if the command succeeds.
        assert_eq!(journal.stage(Some(99)).await, Ok(()));
        sleep(ms(500)).await;
        let expected = [up_to(len), vec![99, 77]].concat();
        assert_eq!(journal.contents().await, Ok((expected, false)));
        assert_eq!(witness.value().await, Ok(1));
    });
}

#[test]
fn command_that_changes_nothing_commits_only_with_a_request_id() {
    one_host().run(0..1, async |sim| {
        let node = sim.node(0).await;
        let counter = node.counters.get("a");
        assert_eq!(counter.value().await, Ok(0));
        assert_eq!(node.statistic("counters", "commits_total").await, 0);
        assert_eq!(counter.add(3).await, Ok(3));
        assert_eq!(counter.value().await, Ok(3));
        assert_eq!(counter.add(0).await, Ok(3));
        assert_eq!(node.statistic("counters", "commits_total").await, 1);
        assert_eq!(counter.value().request_id("read").await, Ok(3));
        assert_eq!(node.statistic("counters", "commits_total").await, 2);

        let contents = node.journals.get("a").contents().await;
        assert_eq!(contents, Ok((Vec::new(), false)));
        assert_eq!(node.statistic("journals", "commits_total").await, 0);
    });
}

#[test]
fn repeated_request_gets_the_first_reply_and_has_no_effect() {
    one_host().run(0..1, async |sim| {
        let node = sim.node(0).await;
        let counter = node.counters.get("a");
        let replies = join_all((0..8).map(|_| counter.add(1).request_id("r1"))).await;
        assert_eq!(replies, vec![Ok(1); 8]);
        assert_eq!(counter.add(10).await, Ok(11));
        assert_eq!(counter.add(1).request_id("r1").await, Ok(1));
        assert_eq!(node.statistic("counters", "commits_total").await, 2);
        assert_eq!(node.statistic("counters", "duplicates_total").await, 8);

        let conflict = Err(CommandError::Conflict);
        assert_eq!(counter.add(2).request_id("r1").await, conflict);

        // An ID belongs to one entity.
        assert_eq!(node.counters.get("b").add(2).request_id("r1").await, Ok(2));

        let counter = restart(sim).await.counters.get("a");
        assert_eq!(counter.add(1).request_id("r1").await, Ok(1));
        assert_eq!(counter.add(2).request_id("r1").await, conflict);
        assert_eq!(counter.value().await, Ok(11));
    });
}

#[test]
fn order_of_a_hash_map_does_not_make_a_repeat_conflict() {
    one_host().run(0..1, async |sim| {
        let counter = sim.node(0).await.counters.get("a");
        // Each map has its own random order.
        let amounts = |amount: u64| (0..32_u32).map(|key| (key.to_string(), amount)).collect();
        for _ in 0..4 {
            assert_eq!(counter.add_all(amounts(1)).request_id("r1").await, Ok(32));
        }

        let other = counter.add_all(amounts(2)).request_id("r1").await;
        assert_eq!(other, Err(CommandError::Conflict));
    });
}

#[test]
fn request_is_forgotten_after_the_retention() {
    let config = DurableConfig::default().request_retention(Duration::from_secs(600));
    hosts(1, config).run(0..1, async |sim| {
        let counter = sim.node(0).await.counters.get("a");
        assert_eq!(counter.add(1).request_id("r1").await, Ok(1));

        for (seconds, reply) in [(550, 1), (100, 2)] {
            sim.fast_forward(Duration::from_secs(seconds)).await;
            sim.settle().await;
            sleep(ms(2_000)).await;
            assert_eq!(counter.add(1).request_id("r1").await, Ok(reply));
        }
    });
}

/// Injects `fault` into the owner of an entity while 64 callers on another node wait for it.
async fn lose_owner_under_load(sim: &SimulatedCluster<Member>, fault: fn(usize) -> ClusterFault) {
    const CALLERS: u64 = 64;
    const CALLS: u64 = 4;

    // The shards must have stopped moving.
    sleep(ms(2_000)).await;
    let located = sim.node(0).await.counters.get("a").locate_counter().await;
    let owner = located.expect("an answer").0;
    let counter = sim.node((owner + 1) % 3).await.counters.get("a");

    // Spreads the calls out, so that some are not stored yet, and others lack only their reply.
    sim.inject(Delay(owner, ms(20)));
    let callers = (0..CALLERS).map(async |caller| {
        sleep(ms(caller)).await;
        let mut replies = Vec::new();
        for _ in 0..CALLS {
            let reply = counter.add(1).await.expect("a reply within the timeout");
            if reply == CALLERS {
                sim.inject(fault(owner));
            }
            replies.push(reply);
        }

        replies
    });

    let mut replies = join_all(callers).await.concat();
    replies.sort_unstable();
    assert_eq!(replies, up_to(CALLERS * CALLS));
    assert_eq!(counter.value().await, Ok(CALLERS * CALLS));
    assert_ne!(counter.locate_counter().await.expect("an answer").0, owner);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn calls_in_flight_take_effect_once_when_their_owner_is_killed() {
    hosts(3, DurableConfig::default()).run(0..2, async |sim| {
        lose_owner_under_load(sim, Crash).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn calls_in_flight_take_effect_once_when_their_owner_leaves() {
    hosts(3, DurableConfig::default()).run(0..1, async |sim| {
        lose_owner_under_load(sim, Stop).await;
    });
}

#[test]
fn concurrent_commands_share_their_disk_writes() {
    const WRITE: Duration = ms(50);

    one_host().run(0..1, async |sim| {
        let counter = sim.node(0).await.counters.get("a");
        assert_eq!(counter.value().await, Ok(0));

        sim.inject(SlowDisk(0, WRITE));
        let started_at = Instant::now();
        let replies = join_all((0..64).map(|_| counter.add(1))).await;
        let elapsed = started_at.elapsed();
        assert!((WRITE..6 * WRITE).contains(&elapsed), "{elapsed:?}");

        let mut replies: Vec<_> = replies.into_iter().flatten().collect();
        replies.sort_unstable();
        assert_eq!(replies, up_to(64));
    });
}

#[test]
fn nothing_reveals_a_state_that_a_power_loss_can_undo() {
    one_host().run(0..1, async |sim| {
        assert_eq!(sim.node(0).await.counters.get("a").add(1).await, Ok(1));

        sim.inject(SlowDisk(0, ms(400)));
        let add = async |delay: u64| {
            sleep(ms(delay)).await;
            let add =
                async |member: &Member| member.counters.get("a").add(1).request_id("r1").await;
            sim.call(0, add).await.and_then(Result::ok)
        };

        let read = async {
            sleep(ms(20)).await;
            let read = async |member: &Member| member.counters.get("a").value().await;
            sim.call(0, read).await.and_then(Result::ok)
        };

        let follow = async {
            sleep(ms(20)).await;
            let follow = async |member: &Member| member.counters.get("a").subscribe().next().await;
            sim.call(0, follow).await.and_then(Result::ok)
        };
        let power_loss = async {
            sleep(ms(200)).await;
            sim.inject(Crash(0));
        };

        let (first, repeat, read, update, ()) =
            join5(add(0), add(20), read, follow, power_loss).await;

        // The power was lost before the write was synced.
        assert_eq!((first, repeat), (None, None));
        assert_ne!(read, Some(2));
        assert_ne!(update, Some(Update::State(2)));

        sim.settle().await;
        let counter = sim.node(0).await.counters.get("a");
        assert_eq!(counter.add(1).request_id("r1").await, Ok(2));
        assert_eq!(counter.value().await, Ok(2));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn handler_runs_under_the_deadline_of_its_caller_on_any_node() {
    hosts(3, DurableConfig::default()).run(0..1, async |sim| {
        for node in 0..3 {
            let counter = sim.node(node).await.counters.get("a");
            counter.value().await.expect("the entity is loaded");
            let left = Deadline::after(ms(3_000)).scope(counter.time_left()).await;
            assert!(
                matches!(left, Ok(Some(left)) if (ms(2_000)..=ms(3_005)).contains(&left)),
                "{left:?}"
            );
        }
    });
}

#[test]
fn client_continues_with_a_type_that_its_node_hosts_later() {
    bare_node().run(0..1, async |sim| {
        let test = async |cluster: &Cluster| {
            let client = cluster.durable_client::<Counter>().await.expect("a client");
            let host = async {
                sleep(ms(300)).await;
                cluster.durable::<Counter>(|_| Counter(Site::FIRST)).await
            };
            let (waiting, hosted) = join(client.get("a").add(1), host).await;
            assert_eq!(waiting, Ok(1));

            let hosted = hosted.expect("the type starts");
            assert_eq!(hosted.get("a").add(1).await, Ok(2));
            assert_eq!(client.get("a").add(1).await, Ok(3));
        };

        sim.call(0, test).await.expect("the node is up");
    });
}

#[test]
fn call_to_a_type_that_nobody_hosts_names_the_type() {
    bare_node().run(0..1, async |sim| {
        let test = async |cluster: &Cluster| {
            let client = cluster.durable_client::<Counter>().await.expect("a client");
            client.get("a").add(1).timeout(ms(500)).await
        };
        let result = sim.call(0, test).await.expect("the node is up");
        let text = result.expect_err("nobody can reply").to_string();
        let expected = "no node hosts the entity type \"counters\"";
        assert!(text.contains(expected), "{text}");
    });
}

#[test]
fn zero_setting_is_refused_and_leaves_the_name_free() {
    bare_node().run(0..1, async |sim| {
        let test = async |cluster: &Cluster| {
            let config = DurableConfig::default().snapshot_interval(0);
            let refused = cluster.durable_with::<Journal>(config, |_| Journal(Site::FIRST));
            let text = refused.await.expect_err("a zero setting").to_string();
            assert!(
                text.contains("`snapshot_interval`: must not be 0"),
                "{text}"
            );

            let journals = cluster.durable::<Journal>(|_| Journal(Site::FIRST)).await;
            let journal = journals.expect("the type starts").get("a");
            assert_eq!(journal.record(1).await, Ok(1));
        };

        sim.call(0, test).await.expect("the node is up");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn subscriber_sees_each_event_once_across_passivation_and_a_kill() {
    let config = DurableConfig::default().passivate_after(ms(400));
    hosts(3, config).run(0..1, async |sim| {
        // The shards must have stopped moving.
        sleep(ms(2_000)).await;
        let located = sim.node(0).await.journals.get("a").locate_journal().await;
        let owner = located.expect("an answer").0;
        let journal = sim.node((owner + 1) % 3).await.journals.get("a");

        // One subscriber waits for each event, and the other reads them from the store.
        let mut waiting = journal.subscribe();
        let mut late = journal.subscribe();
        assert_eq!(waiting.next().await, Ok(Update::State(Vec::new())));
        assert_eq!(late.next().await, Ok(Update::State(Vec::new())));

        let write = async {
            record_all(&journal, 1..=5).await;
            sleep(ms(1_200)).await;
            let located = journal.locate_journal().await;
            assert_eq!(located, Ok((owner, 1)), "not passivated");

            record_all(&journal, 6..=10).await;
            sim.inject(Crash(owner));
            record_all(&journal, 11..=15).await;
        };

        let follow = async {
            for event in 1..=15 {
                assert_eq!(waiting.next().await, Ok(Update::Event(event)));
            }
            Instant::now()
        };

        let write = async {
            write.await;
            Instant::now()
        };
        let (written_at, seen_at) = join(write, follow).await;

        // The subscriber must not have waited for its request to the dead node to time out.
        assert!(
            seen_at < written_at + ms(1_000),
            "{:?}",
            seen_at - written_at
        );

        for event in 1..=15 {
            assert_eq!(late.next().await, Ok(Update::Event(event)));
        }

        let extra = timeout(ms(200), waiting.next()).await;
        assert!(extra.is_err(), "{extra:?}");
    });
}

#[test]
fn subscriber_whose_next_event_is_deleted_gets_the_state() {
    let config = DurableConfig::default()
        .snapshot_interval(4)
        .event_retention(ms(100));
    hosts(1, config).run(0..1, async |sim| {
        let journal = sim.node(0).await.journals.get("a");
        let mut far = journal.subscribe();
        let mut near = journal.subscribe();
        record_all(&journal, 1..=7).await;
        assert_eq!(far.next().await, Ok(Update::State(up_to(7))));

        record_all(&journal, 8..=12).await;
        assert_eq!(near.next().await, Ok(Update::State(up_to(12))));

        record_all(&journal, 13..=14).await;

        // The retention deletes the events in the snapshot at 12.
        sleep(ms(500)).await;
        assert_eq!(far.next().await, Ok(Update::State(up_to(14))));

        record_all(&journal, [15]).await;
        assert_eq!(far.next().await, Ok(Update::Event(15)));

        for event in 13..=15 {
            assert_eq!(near.next().await, Ok(Update::Event(event)));
        }
    });
}

#[test]
fn entity_without_events_sends_its_latest_state() {
    one_host().run(0..1, async |sim| {
        let counter = sim.node(0).await.counters.get("a");
        let mut updates = counter.subscribe();
        assert_eq!(updates.next().await, Ok(Update::State(0)));

        let write = async {
            sleep(ms(50)).await;
            assert_eq!(counter.add(1).await, Ok(1));
        };
        assert_eq!(join(updates.next(), write).await.0, Ok(Update::State(1)));

        let write = async {
            sleep(ms(50)).await;
            assert_eq!(counter.add(0).await, Ok(1));
            assert_eq!(counter.add(1).await, Ok(2));
        };
        assert_eq!(join(updates.next(), write).await.0, Ok(Update::State(2)));
        assert_eq!(counter.add(1).await, Ok(3));
        assert_eq!(counter.add(1).await, Ok(4));
        assert_eq!(updates.next().await, Ok(Update::State(4)));
    });
}

#[test]
fn handler_can_be_tested_by_a_direct_call() {
    let journal = Journal(Site::FIRST);
    let now = UNIX_EPOCH + ms(5_000);
    let mut ctx = EntityContext::<Journal>::for_test("a").given([1, 2]);
    ctx.set_time(now);
    journal.stage(Some(3), &mut ctx);
    journal.publish(&mut ctx);

    assert_eq!(ctx.take_events(), [3]);
    assert!(ctx.take_messages::<Journal>().is_empty());

    let message = ("witness".to_owned(), CounterCommand::Add { amount: 1 });
    assert_eq!(ctx.take_messages::<Counter>(), [message]);

    let command = JournalCommand::Record { value: 77 };
    let timer = ("later".to_owned(), now + ms(200), command);
    assert_eq!(ctx.take_timers(), [timer]);

    let sagas = ctx.take_sagas::<Vec<u64>, ()>("publications".into());
    assert_eq!(sagas, [("a".to_owned(), up_to(3))]);
    assert_eq!(journal.contents(&mut ctx), (up_to(3), true));
    assert!(ctx.take_events().is_empty() && ctx.take_timers().is_empty());

    let mut ctx = EntityContext::<Counter>::for_test("a").with_state(4);
    assert_eq!(Counter(Site::FIRST).add(1, &mut ctx), 5);
}

#[test]
#[should_panic(expected = "the name of a timer")]
fn direct_call_reports_an_invalid_change() {
    let mut ctx = EntityContext::<Journal>::for_test("a");
    Journal(Site::FIRST).spoil(None, Flaw::TimerName, &mut ctx);
    ctx.take_timers();
}
