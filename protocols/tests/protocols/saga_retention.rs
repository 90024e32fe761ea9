//! The retention of finished sagas, by choreography services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::System;
use greenroom::testkit::{self, for_seeds};
use greenroom_protocols::journal::{Journal, JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::saga::{
    Choreography, SagaConfig, SagaDefinition, SagaError, SagaOutcome, StepContext,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

trait Input: Serialize + DeserializeOwned + Send + Sync + 'static {
    fn order(&self) -> u64;
}

impl Input for u64 {
    fn order(&self) -> u64 {
        *self
    }
}

/// What outlives a process: its disk, and the idempotency keys with which each order was paid.
#[derive(Default)]
struct Shop {
    config: SagaConfig,
    disk: MemoryDisk,
    payments: Arc<Mutex<BTreeMap<u64, BTreeSet<String>>>>,
}

/// The services that take the order and the payment.
struct Orders<I>([Choreography<I>; 2]);

impl Shop {
    fn with_retention(retention: Duration, history_retention: Duration) -> Self {
        let config = SagaConfig {
            retention,
            history_retention,
            ..SagaConfig::default()
        };
        Self {
            config,
            ..Self::default()
        }
    }

    fn definition<I: Input>(&self) -> SagaDefinition<I> {
        let payments = Arc::clone(&self.payments);
        let pay = move |step: StepContext<I>| {
            let (order, key) = (step.input().order(), step.idempotency_key().to_string());
            payments.lock().entry(order).or_default().insert(key);
            async {
                sleep(SECOND / 100).await;
                Ok(())
            }
        };
        let order = SagaDefinition::builder("order").config(self.config.clone());
        let order = order.retriable("take", [], async |_| Ok(()));
        order
            .retriable("pay", ["take"], pay)
            .build()
            .expect("a valid definition")
    }

    /// Returns the sagas, and the journal of the component that pays.
    async fn open<I: Input>(&self, system: &System) -> (Orders<I>, Journal) {
        let storage = MemoryStorage::with_disk(&self.disk);
        let store = JournalStore::open(system, "journals", storage).await;
        let store = store.expect("the store opens");
        let service = async |step| {
            let service =
                Choreography::open(system, self.definition(), [step], store.journal(step));
            service.await.expect("the service opens")
        };
        let orders = Orders([service("take").await, service("pay").await]);
        (orders, store.journal("pay"))
    }

    fn payments(&self, order: u64) -> usize {
        self.payments.lock().get(&order).map_or(0, BTreeSet::len)
    }
}

impl<I: Input> Orders<I> {
    async fn run(&self, id: u64, input: I) -> Result<SagaOutcome, SagaError> {
        self.0[id as usize % 2].run(id.to_string(), input).await
    }
}

impl Orders<u64> {
    async fn complete(&self, orders: impl IntoIterator<Item = u64>) {
        let runs = orders.into_iter().map(|order| self.run(order, order));
        for outcome in join_all(runs).await {
            assert_eq!(outcome.expect("the saga runs"), SagaOutcome::Completed);
        }
    }
}

/// Counts the records that a start reads, and those of the IDs, the inputs and the time index.
async fn record_counts(journal: &Journal) -> [usize; 4] {
    let count = async |keyspace| {
        journal
            .read_all(keyspace)
            .await
            .expect("a readable journal")
            .len()
    };
    let live = count(0).await + count(1).await;
    [live, count(4).await, count(5).await, count(6).await]
}

#[test]
fn other_sagas_do_not_evict_an_id() {
    repeat_ids_after(1_200);
}

#[test]
#[ignore = "slow"]
fn many_other_sagas_do_not_evict_an_id() {
    repeat_ids_after(12_000);
}

fn repeat_ids_after(count: u64) {
    let shop = Shop::default();
    testkit::run(1, async |system| {
        let (orders, journal) = shop.open(&system).await;
        for first in (0..count).step_by(200) {
            orders.complete(first..first + 200).await;
        }
        orders.complete(0..200).await;
        sleep(10 * SECOND).await;
        assert_eq!(record_counts(&journal).await[0], 0);
    });
    testkit::run(2, async |system| {
        let (orders, _) = shop.open(&system).await;
        // More requests than one lookup takes.
        orders.complete((0..2_400).map(|it| it % count)).await;
        let other_input = orders.run(0, 1).await;
        assert!(matches!(other_input, Err(SagaError::DuplicateId)));
    });
    assert!((0..count).all(|it| shop.payments(it) == 1));
}

#[test]
fn sagas_expire_by_time_across_restarts() {
    let shop = Shop::with_retention(1_000 * SECOND, 100 * SECOND);
    // Each process runs for less than the retention period, and only the first has new sagas.
    for (uptime, has_ids, has_history) in [
        (90, true, true),
        (300, true, false),
        (300, true, false),
        (300, true, false),
        (300, false, false),
    ] {
        testkit::run(1, async |system| {
            let (orders, journal) = shop.open(&system).await;
            orders.complete(0..50).await;
            sleep(uptime * SECOND).await;
            let exist = record_counts(&journal).await.map(|count| count > 0);
            assert_eq!(exist, [false, has_ids, has_history, has_ids]);
        });
        assert!((0..50).all(|it| shop.payments(it) == 1));
    }
    // The journal has no saga left, but the new ones must still get new keys.
    testkit::run(1, async |system| {
        shop.open(&system).await.0.complete(0..50).await;
    });
    assert!((0..50).all(|it| shop.payments(it) == 2));
}

#[test]
fn expiry_keeps_up_and_spares_younger_sagas() {
    let shop = Shop::with_retention(100 * SECOND, Duration::MAX);
    testkit::run(1, async |system| {
        let (orders, journal) = shop.open(&system).await;
        // More sagas and more batches than one write expires.
        for first in (0..2_000).step_by(50) {
            orders.complete(first..first + 50).await;
            sleep(SECOND).await;
        }
        sleep(40 * SECOND).await;
        orders.complete([2_000]).await;
        sleep(90 * SECOND).await;
        assert_eq!(record_counts(&journal).await, [0, 1, 1, 1]);
        orders.complete([2_000]).await;
        assert_eq!(shop.payments(2_000), 1);
    });
}

#[test]
fn repeated_ids_run_once_across_crashes() {
    for_seeds(0..20, |seed| {
        let shop = Shop::with_retention(Duration::MAX, Duration::ZERO);
        for process in 0..4 {
            testkit::run(seed * 4 + process, async |system| {
                let (orders, _) = shop.open(&system).await;
                // Requests meet sagas that are starting, running, just finished and archived.
                let client = async |_| {
                    sleep(SECOND / 200 * (system.random() % 500) as u32).await;
                    let order = system.random() % (10 * (process + 1));
                    orders.complete([order, order]).await;
                };
                let crash_after = SECOND / 200 * (system.random() % 600) as u32;
                let _ = timeout(crash_after, join_all((0..100).map(client))).await;
            });
        }
        let payments = shop.payments.lock();
        let keys: BTreeSet<_> = payments.values().flatten().collect();
        assert!(payments.values().all(|it| it.len() == 1), "{payments:?}");
        assert_eq!(keys.len(), payments.len(), "{payments:?}");
    });
}

#[test]
fn archived_saga_is_recognized_after_a_compatible_change_of_its_input() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        order: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        order: u64,
        #[serde(default)]
        tip: u64,
    }
    impl Input for Old {
        fn order(&self) -> u64 {
            self.order
        }
    }
    impl Input for New {
        fn order(&self) -> u64 {
            self.order
        }
    }

    let shop = Shop::default();
    testkit::run(1, async |system| {
        let (orders, _) = shop.open(&system).await;
        orders.run(1, Old { order: 1 }).await.unwrap();
        sleep(10 * SECOND).await;
    });
    testkit::run(2, async |system| {
        let (orders, _) = shop.open(&system).await;
        orders.run(1, New { order: 1, tip: 0 }).await.unwrap();
        let other_input = orders.run(1, New { order: 1, tip: 5 }).await;
        assert!(matches!(other_input, Err(SagaError::DuplicateId)));
    });
    assert_eq!(shop.payments(1), 1);
}
