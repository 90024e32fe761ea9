//! What entities and sagas can do while the store is nearly full.

use std::sync::Arc;
use std::time::Duration;

use greenroom::testkit;
use greenroom_durable::saga::{SagaDefinition, SagaError, Sagas, SagasExt, StepContext};
use greenroom_durable::store::{EntityStore, ReplicatedEntityStore};
use greenroom_durable::{CommandError, DurableConfig, EntityContext, Schedule, entity};
use greenroom_protocols::journal::MemoryDisk;
use tokio::time::sleep;

use super::{start_log, start_runtime};

const SECOND: Duration = Duration::from_secs(1);

struct Tally;

#[entity(name = "tallies", state = u64, event = u64)]
impl Tally {
    fn apply(sum: &mut u64, amount: &u64) {
        *sum += amount;
    }

    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(amount);
    }

    #[message]
    fn add_later(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("add", Schedule::after(10 * SECOND)).add(10);
    }

    #[message]
    fn forward(&self, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>("other").add(1);
    }

    #[message]
    fn sum(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(0);
        ctx.send::<Self>("closed").add(1);
        ctx.delete();
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_growth_is_refused_and_waiting_work_resumes_when_the_alarm_ends() {
    testkit::run(1, async |system| {
        let (_, log) = start_log(&system, "events", &MemoryDisk::default()).await;
        let store = ReplicatedEntityStore::new(&log);
        let runtime = start_runtime(&system, Arc::new(store.clone())).await;
        let config = DurableConfig::default()
            .event_retention(60 * SECOND)
            .snapshot_interval(5);

        let tallies = runtime.start(config, |_| Tally);
        let tallies = tallies.await.unwrap();
        let key = |step: &StepContext<()>| step.id().to_owned();
        let saga = SagaDefinition::builder("order")
            .sleep("wait", [], 10 * SECOND)
            .retriable_on("add", ["wait"], &tallies, key, |tally, _| tally.add(5));
        let sagas = Sagas::open(&runtime, "orders", saga.build().unwrap());
        let sagas = sagas.await.unwrap();
        let ann = tallies.get("ann");

        sagas.start("begun", ()).await.unwrap();
        ann.add_later().await.unwrap();
        tallies.get("bob").add(1).await.unwrap();

        for _ in 0..6 {
            tallies.get("old").add(1).await.unwrap();
        }

        let old_events = async || tallies.history("old", 0, 10).await.unwrap().len();
        assert_eq!(old_events().await, 6);

        // Another handle, as on another node.
        let voter = ReplicatedEntityStore::new(&log);
        voter.raise_space_alarm("n2 is full").await.unwrap();

        let renewals = tokio::spawn(async move {
            loop {
                voter.raise_space_alarm("n2 is full").await.unwrap();
                sleep(SECOND).await;
            }
        });

        tallies.get("bob").close().await.unwrap();

        // Much longer than the attempts after which a message is parked.
        for _ in 0..60 {
            for call in [ann.add(1), ann.forward(), tallies.get("cy").add_later()] {
                let error = call.await.unwrap_err();
                assert!(matches!(&error, CommandError::Overloaded { reason, .. }
                        if reason.contains("n2 is")));
            }
            sleep(30 * SECOND).await;
        }

        let refusal = sagas.start("new", ()).await;
        assert!(matches!(refusal, Err(SagaError::Overloaded { .. })));

        let sums = async || {
            let mut sums = Vec::new();
            for key in ["ann", "bob", "closed", "begun"] {
                sums.push(tallies.get(key).sum().await.unwrap());
            }
            sums
        };
        assert_eq!(sums().await, [0, 0, 0, 5]);

        // The retention has deleted those that the snapshot includes.
        assert_eq!(old_events().await, 1);

        renewals.abort();
        sleep(7 * SECOND).await;
        assert_eq!(store.space_alarm(), None);

        ann.add(1).await.unwrap();
        sleep(120 * SECOND).await;
        assert_eq!(sums().await, [11, 0, 1, 5]);
    });
}
