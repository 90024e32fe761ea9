//! Tests of `Cluster::cache`, in virtual time.

use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all};
use greenroom::Failure;
use greenroom::testkit::ClusterFault::{Crash, Partition, Pause};
use greenroom::testkit::SimulatedCluster;
use greenroom_cluster::testkit::SimulatedClusterExt;
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_durable::inspect::Statistics;
use greenroom_protocols::cache::{CacheError, DistributedCache, DistributedCacheConfig, LoadError};
use greenroom_protocols::membership::MembershipExt;
use greenroom_resilience::Deadline;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, advance, sleep, timeout};

use crate::shop::{
    Deployment, VOTERS, assert_contains, network_faults, number, simulation, stop,
    three_slow_voters,
};

const QUERY_TIME: Duration = Duration::from_millis(200);
const TTL: Duration = Duration::from_secs(20);

/// The number of concurrent gets for one owner after which further ones are batched.
const UNBATCHED_GETS: usize = 8;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Product {
    version: u32,
    description: String,
}

type Products = DistributedCache<String, Product>;

/// The version of all products, and the keys of all queries so far.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<(u32, Vec<String>)>>);

impl Database {
    fn write(&self) {
        self.0.lock().0 += 1;
    }

    fn queries(&self) -> usize {
        self.0.lock().1.len()
    }

    /// Behaves as the key says.
    async fn select(self, key: String) -> Result<Product, Failure> {
        self.0.lock().1.push(key.clone());
        let version = self.0.lock().0;
        sleep(QUERY_TIME).await;

        let description = match key.as_str() {
            "fails" => return Err(Failure::message("connection refused")),
            "panics" => panic!("no such column"),
            "hangs" => pending().await,
            "huge" => "x".repeat(20_000),
            _ => format!("{key:x<1000}"),
        };

        Ok(Product {
            version,
            description,
        })
    }

    async fn cache(&self, cluster: &Cluster) -> Products {
        let config = DistributedCacheConfig::default()
            .ttl(TTL)
            .max_bytes(50_000)
            .max_value_bytes(10_000)
            .max_loads(100)
            .retained_invalidations(200)
            .shard_count(64);

        let database = self.clone();
        let cache = cluster.cache("products", config, move |key| database.clone().select(key));
        cache.await.expect("start the cache")
    }
}

/// Runs `test` on three nodes with a cache of a new database.
fn simulate(seed: u64, test: impl AsyncFn(&SimulatedCluster<Products>, &Database)) {
    let database = Database::default();
    let loader = database.clone();
    let hosts = simulation(3, async move |cluster| loader.cache(&cluster).await);
    hosts
        .configure(three_slow_voters)
        .allow_panics() // The loader panics for one key.
        .run(seed..seed + 1, async |sim| {
            *database.0.lock() = Default::default();
            test(sim, &database).await;
        });
}

/// Returns the number and the cache of the primary of the key `tea`, of its other owner, and of the
/// third node.
async fn hosts(sim: &SimulatedCluster<Products>) -> ([usize; 3], [Products; 3]) {
    let caches = join_all((0..3).map(|node| sim.node(node))).await;
    for cache in &caches {
        wait_for_hosts(cache, 3).await;
    }

    let owners = caches[0].owners(&tea());
    let primary = number(&owners[0]);
    let second = number(&owners[1]);
    let nodes = [primary, second, 3 - primary - second];
    (nodes, nodes.map(|node| Products::clone(&caches[node])))
}

async fn wait_for_hosts(cache: &Products, count: usize) {
    eventually("the hosts are known", async || cache.hosts().len() == count).await;
}

fn tea() -> String {
    "tea".to_owned()
}

async fn version(cache: &Products) -> u32 {
    cache.get(&tea()).await.expect("the value loads").version
}

async fn metric(cache: &impl Statistics, name: &str) -> u64 {
    let samples = cache.samples().await.expect("the cache is running");
    let name = format!("greenroom_cache_{name}");
    let sample = samples.iter().find(|sample| sample.name == name);
    sample.expect("a known metric").value
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn callers_share_one_load_until_it_is_invalidated_or_expires() {
    simulate(1, async |sim, database| {
        let (_, caches) = hosts(sim).await;
        let versions = async || join_all(caches.iter().cycle().take(30).map(version)).await;
        assert_eq!(versions().await, [0; 30]);

        database.write();
        assert_eq!((versions().await, database.queries()), (vec![0; 30], 1));
        assert_eq!(metric(&caches[0], "coalesced_total").await, 29);

        // The invalidation arrives after the load has read version 1, and before it returns.
        caches[2].invalidate(&tea()).await.unwrap();
        let racing_write = async {
            sleep(QUERY_TIME / 2).await;
            database.write();
            caches[2].invalidate(&tea()).await.unwrap();
            versions().await
        };
        assert_eq!(
            join(version(&caches[1]), racing_write).await,
            (1, vec![2; 30])
        );
        assert_eq!((versions().await, database.queries()), (vec![2; 30], 3));
        assert_eq!(metric(&caches[0], "discarded_total").await, 1);

        database.write();
        sleep(TTL - QUERY_TIME).await;
        assert_eq!((versions().await, database.queries()), (vec![3; 30], 4));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn burst_of_invalidations_leaves_other_keys_cached() {
    simulate(6, async |sim, database| {
        let (_, [primary, _, other]) = hosts(sim).await;
        assert_eq!(version(&other).await, 0);

        // Three times `retained_invalidations`.
        let keys: Vec<_> = (0..600).map(|key| key.to_string()).collect();
        let results = join_all(keys.iter().map(|key| other.invalidate(key))).await;
        assert!(results.iter().all(Result::is_ok));
        assert_eq!(metric(&primary, "clears_total").await, 0);
        assert_eq!((version(&other).await, database.queries()), (0, 1));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn staleness_is_bounded_under_random_faults() {
    const DURATION: Duration = Duration::from_secs(60);

    simulate(0, async |sim, database| {
        let ([primary, ..], [_, writer, reader]) = hosts(sim).await;
        let started_at = Instant::now();
        let written_at = Mutex::new(Vec::new());
        let write = async {
            while started_at.elapsed() < DURATION {
                database.write();
                written_at.lock().push(Instant::now());

                match writer.invalidate(&tea()).await {
                    Ok(()) => {
                        let served = version(&writer).await;
                        assert_eq!(served, database.0.lock().0);
                    }
                    Err(error) => assert!(matches!(error, CacheError::Unconfirmed(_))),
                }

                sleep(QUERY_TIME).await;
            }
        };

        let read = async {
            while started_at.elapsed() < DURATION {
                let oldest = written_at.lock().partition_point(|at| at.elapsed() > TTL);
                assert!(version(&reader).await as usize >= oldest);
                sleep(QUERY_TIME).await;
            }
        };

        let faults = network_faults(DURATION).with(3, move |_| Crash(primary));
        let faults = faults.with(3, move |_| Pause(primary));
        join(sim.inject_mix(&faults), join(write, read)).await;

        wait_for_hosts(&writer, 3).await;
        wait_for_hosts(&reader, 3).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn stalled_membership_does_not_remove_the_node() {
    // Timers must fire while the membership is busy.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).event_interval(1);

    runtime.build().unwrap().block_on(async {
        let node = Deployment::default().start("n1").await;
        let cache = Database::default().cache(&node).await;

        // The cache's query of the member list waits behind these for more than 5 s.
        for _ in 0..5 {
            let slow_query = |_| {
                let stall = || advance(Duration::from_secs(1)).now_or_never();
                node.membership().query(move |_, _| stall())
            };
            tokio::task::coop::unconstrained(join_all((0..2_000).map(slow_query))).await;
        }

        sleep(Duration::from_secs(60)).await;
        cache.invalidate(&tea()).await.unwrap();
    });
}

#[tokio::test(start_paused = true)]
async fn largest_values_are_served_and_replicated() {
    const SIZE: usize = (3 << 20) - 16;

    let config = DistributedCacheConfig::default()
        .max_bytes(u64::MAX)
        .max_value_bytes(3 << 20)
        .shard_count(1);

    let nodes = Deployment::default().start_all(&VOTERS).await;
    let mut caches = Vec::new();
    for node in &nodes {
        let load = async |_: String| Ok("x".repeat(SIZE));
        caches.push(node.cache("pages", config, load).await.unwrap());
    }

    let is_known = async || caches.iter().all(|cache| cache.hosts().len() == 3);
    eventually("the hosts are known", is_known).await;

    for cache in &caches {
        assert_eq!(cache.get(&String::new()).await.unwrap().len(), SIZE);
    }

    sleep(QUERY_TIME).await;
    let total = async |name| {
        let values = join_all(caches.iter().map(|cache| metric(cache, name))).await;
        values.into_iter().sum::<u64>()
    };
    assert_eq!((total("loads_total").await, total("entries").await), (1, 2));

    // The two values of this batch would exceed the size limit of a remote message.
    let key = String::new();
    let owners = caches[0].owners(&key);
    let is_other = |name: &&str| owners.iter().all(|owner| owner != name);
    let other = &caches[VOTERS.iter().position(is_other).unwrap()];
    for value in join_all((0..UNBATCHED_GETS + 2).map(|_| other.get(&key))).await {
        assert_eq!(value.unwrap().len(), SIZE);
    }

    assert_eq!(total("failovers_total").await, 0);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn batched_gets_return_their_own_values_and_hits_do_not_wait_for_loads() {
    simulate(8, async |sim, database| {
        let (_, [_, _, other]) = hosts(sim).await;
        let keys = (0..1_000).map(|key| key.to_string());

        let keys = keys.filter(|key| other.owners(key) == other.owners(&tea()));
        let keys: Vec<_> = keys.take(20).collect();
        let stored = &keys[..10];
        for key in stored {
            other.get(key).await.unwrap();
        }

        let started_at = Instant::now();
        let get = async |index: usize| {
            let key = &keys[index % keys.len()];
            let product = other.get(key).await.unwrap();
            assert_eq!(product.description.trim_end_matches('x'), key.as_str());
            let is_fast = started_at.elapsed() < QUERY_TIME;
            assert_eq!(is_fast, stored.contains(key), "{key}");
        };

        // Enough for several batches.
        join_all((0..90).map(get)).await;
        assert_eq!(database.queries(), 20);
        assert_eq!(metric(&other, "failovers_total").await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn batch_outlives_the_caller_that_opened_it() {
    simulate(9, async |sim, _| {
        let (_, [_, _, other]) = hosts(sim).await;
        assert_eq!(version(&other).await, 0);

        let mut unbatched = pin!(join_all((0..UNBATCHED_GETS).map(|_| version(&other))));
        assert_eq!(unbatched.as_mut().now_or_never(), None);

        // This get opens a batch and is cancelled, on a runtime that never runs its tasks.
        let idle = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let guard = idle.enter();
        let cancelled = version(&other).now_or_never();
        drop(guard);

        let joined = timeout(QUERY_TIME, version(&other)).await;
        idle.shutdown_background();
        assert_eq!((cancelled, joined.ok()), (None, Some(0)));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn batched_gets_fail_over_in_time_and_deadlines_still_apply() {
    simulate(10, async |sim, _| {
        let ([primary, ..], [_, _, other]) = hosts(sim).await;
        assert_eq!(version(&other).await, 0);

        sleep(QUERY_TIME).await;
        sim.inject(Partition(vec![primary]));

        let key = tea();
        let started_at = Instant::now();
        let hurried = async {
            let result = Deadline::after(QUERY_TIME).scope(other.get(&key)).await;
            assert!(matches!(result, Err(CacheError::Unavailable(_))));
            assert!(started_at.elapsed() < 2 * QUERY_TIME);
        };
        let versions = join_all((0..20).map(|_| version(&other)));
        assert_eq!(join(versions, hurried).await.0, [0; 20]);

        let limit = DistributedCacheConfig::default().request_timeout();
        assert!(started_at.elapsed() < limit + Duration::from_secs(1));
        assert_eq!(metric(&other, "failovers_total").await, 20);

        sim.heal(&Partition(vec![primary]));
        wait_for_hosts(&other, 3).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn abandoned_get_does_not_cause_another_load() {
    simulate(7, async |sim, database| {
        let (_, [_, _, other]) = hosts(sim).await;
        let key = tea();
        let hurried = Deadline::after(QUERY_TIME / 4).scope(other.get(&key)).await;
        assert!(matches!(hurried, Err(CacheError::Unavailable(_))));

        timeout(QUERY_TIME / 4, other.get(&key)).await.unwrap_err();
        assert_eq!((version(&other).await, database.queries()), (0, 1));
        assert_eq!(metric(&other, "failovers_total").await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn failed_loads_reach_all_callers_and_are_not_cached() {
    simulate(2, async |sim, database| {
        let (_, caches) = hosts(sim).await;
        for (key, expected) in [
            ("fails", "the loader failed: connection refused"),
            ("panics", "no such column"),
            ("hangs", "cancelled after the `load_timeout` of 3s"),
            ("huge", "but `max_value_bytes` is 10000"),
        ] {
            let key = key.to_owned();
            for _ in 0..2 {
                let before = database.queries();
                for result in join_all(caches.iter().map(|cache| cache.get(&key))).await {
                    assert_contains(&result.unwrap_err().to_string(), &[expected]);
                }
                assert_eq!(database.queries(), before + 1, "{key}");
            }
        }

        assert_eq!(version(&caches[2]).await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn other_owner_takes_over_from_a_killed_primary() {
    for is_loading in [false, true] {
        simulate(3, async |sim, database| {
            let ([primary, ..], [_, replica, other]) = hosts(sim).await;
            let kill = async {
                sleep(if is_loading {
                    QUERY_TIME / 2
                } else {
                    2 * QUERY_TIME
                })
                .await;
                sim.inject(Crash(primary));
            };

            let started_at = Instant::now();
            assert_eq!(join(version(&other), kill).await.0, 0);
            assert_eq!(version(&other).await, 0);
            assert!(started_at.elapsed() < Duration::from_secs(9));
            assert_eq!(database.queries(), 1 + usize::from(is_loading));
            assert!(metric(&other, "failovers_total").await > 0);

            wait_for_hosts(&other, 2).await;
            sim.heal(&Crash(primary));
            wait_for_hosts(&other, 3).await;
            database.write();
            other.invalidate(&tea()).await.unwrap();
            assert_eq!((version(&replica).await, version(&other).await), (1, 1));
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn partitioned_host_is_stale_until_the_ttl_or_the_repair() {
    simulate(4, async |sim, database| {
        let ([node, ..], [primary, _, other]) = hosts(sim).await;
        let loaded_at = Instant::now();
        assert_eq!(version(&primary).await, 0);

        sim.inject(Partition(vec![node]));
        database.write();
        let error = other.invalidate(&tea()).await.unwrap_err();
        assert!(matches!(&error, CacheError::Unconfirmed(hosts) if *hosts == [format!("n{node}")]));

        wait_for_hosts(&other, 2).await;
        assert_eq!((version(&primary).await, version(&other).await), (0, 1));

        tokio::time::sleep_until(loaded_at + TTL).await;
        let loaded_at = Instant::now();
        assert_eq!(version(&primary).await, 1);

        database.write();
        let error = other.invalidate(&tea()).await.unwrap_err();
        assert!(matches!(&error, CacheError::Unconfirmed(hosts) if *hosts == [format!("n{node}")]));
        assert_eq!(version(&primary).await, 1);

        sim.heal(&Partition(vec![node]));
        wait_for_hosts(&other, 3).await;
        assert_eq!((version(&other).await, version(&primary).await), (2, 2));
        assert!(
            loaded_at.elapsed() < TTL,
            "the value expired before the repair"
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn host_that_missed_too_many_invalidations_clears_its_store() {
    simulate(5, async |sim, database| {
        let ([node, ..], [primary, _, other]) = hosts(sim).await;
        let loaded_at = Instant::now();
        assert_eq!(version(&primary).await, 0);

        sim.inject(Partition(vec![node]));
        wait_for_hosts(&other, 2).await;
        database.write();
        let error = other.invalidate(&tea()).await.unwrap_err();
        assert!(matches!(error, CacheError::Unconfirmed(_)));

        let keys: Vec<_> = (0..200).map(|key| key.to_string()).collect();
        join_all(keys.iter().map(|key| other.invalidate(key))).await;
        sim.heal(&Partition(vec![node]));
        wait_for_hosts(&other, 3).await;
        assert_eq!(metric(&primary, "clears_total").await, 1);
        assert_eq!(version(&primary).await, 1);
        assert!(loaded_at.elapsed() < TTL, "the value expired by itself");
    });
}

#[tokio::test(start_paused = true)]
async fn limits_are_enforced_without_a_quorum() {
    let node = Deployment::default().start("n1").await;
    let cache = Database::default().cache(&node).await;
    let keys: Vec<_> = (0..110).map(|key| key.to_string()).collect();
    let results = join_all(keys.iter().map(|key| cache.get(key))).await;
    let is_refused = |result: &&_| matches!(result, Err(CacheError::Load(LoadError::Overloaded)));
    assert_eq!(results.iter().filter(is_refused).count(), 10);
    assert!((45_000..=50_000).contains(&metric(&cache, "size_bytes").await));

    cache.get(&"k".repeat(256)).await.unwrap();
    let long = "k".repeat(257);
    let errors = [
        cache.get(&long).await.err(),
        cache.invalidate(&long).await.err(),
    ];

    for error in errors {
        assert_contains(&error.unwrap().to_string(), &["257 bytes", "limit is 256"]);
    }

    let reported = &node.inspect().await.statistics["caches"]["products"];
    let reported: BTreeSet<_> = reported.iter().map(|sample| &*sample.name).collect();
    let words = include_str!("../../../../docs/metrics.md").split('`');
    let documented = words.filter(|word| word.starts_with("greenroom_cache_"));
    assert_eq!(reported, documented.collect());

    stop(&node).await;
    let key = "k".repeat(256);
    for error in [
        cache.get(&key).await.err(),
        cache.invalidate(&key).await.err(),
    ] {
        assert!(
            matches!(error, Some(CacheError::Unavailable(_))),
            "{error:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_reported() {
    // The third node does not start the cache, and must not hold up the others.
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let start = async |name, config| nodes[1].cache(name, config, async |id: u64| Ok(id)).await;
    let invalid = DistributedCacheConfig::default().max_bytes(1_000);
    let error = start("products", invalid).await.unwrap_err().to_string();
    assert_contains(
        &error,
        &["cache \"products\"", "`max_bytes`: must be at least"],
    );

    let config = DistributedCacheConfig::default()
        .replication_factor(1)
        .shard_count(64);
    let numbers = start("products", config).await.unwrap();
    let error = start("products", config).await.unwrap_err().to_string();
    assert_contains(&error, &["already started"]);

    let products = Database::default().cache(&nodes[0]).await;
    wait_for_hosts(&products, 2).await;
    products.invalidate(&tea()).await.unwrap();

    let owned_by_numbers = |prefix: &str| {
        let mut keys = (0..100).map(|id| format!("{prefix}{id}"));
        keys.find(|key| products.owners(key)[0] == "n2").unwrap()
    };
    let error = products.get(&owned_by_numbers("sku-")).await.unwrap_err();
    assert!(
        matches!(error, CacheError::Load(LoadError::Codec(_))),
        "{error}"
    );

    let key = owned_by_numbers("");
    let error = products.get(&key).await.unwrap_err();
    assert_contains(&error.to_string(), &["cannot decode", "Product"]);

    let id = key.parse().unwrap();
    assert_eq!(numbers.get(&id).await.unwrap(), id);
}
