//! Tests of `Cluster::rate_limiter` and its pipeline policy, in virtual time.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use greenroom::testkit::ClusterFault::{Crash, Partition, Stop};
use greenroom::testkit::SimulatedCluster;
use greenroom_cluster::testkit::SimulatedClusterExt;
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_protocols::rate_limit::{GlobalRateLimitConfig as Config, GlobalRateLimiter};
use greenroom_resilience::pipeline::{CallError, RejectReason, Rejected};
use greenroom_resilience::{BulkheadConfig, Pipeline, RateLimiterConfig, RetryConfig};
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::{Deployment, assert_contains, network_faults, simulation, stop};

const LIMIT: u32 = 300;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn pipeline(limiter: &GlobalRateLimiter) -> Pipeline {
    let pipeline = Pipeline::builder("api").leased_rate_limit(limiter.local());
    pipeline.build().expect("a valid pipeline")
}

async fn call(pipeline: &Pipeline, cost: u32) -> Result<(), Rejected> {
    let call = pipeline.call_builder().cost(cost);
    match call.call(|| async { Ok::<_, io::Error>(()) }).await {
        Ok(()) => Ok(()),
        Err(CallError::Rejected(rejected, _)) => Err(rejected),
        Err(error) => panic!("the service cannot fail: {error}"),
    }
}

async fn metric(cluster: &Cluster, suffix: &str) -> u64 {
    let info = cluster.inspect().await;
    let name = format!("greenroom_global_rate_limit_{suffix}");
    let mut samples = info.statistics["rate_limiters"]["api"].iter();
    let sample = samples.find(|sample| sample.name == name);
    sample.expect("the metric is reported").value
}

type Member = (Cluster, Pipeline);

/// Starts the limiter on three nodes, and runs `test` once they reach each other.
fn simulate(seed: u64, config: Config, test: impl AsyncFn(&SimulatedCluster<Member>, &[Member])) {
    let members = simulation(3, async move |cluster: Cluster| {
        let limiter = cluster.rate_limiter("api", config.clone()).await;
        (cluster, pipeline(&limiter.expect("start the limiter")))
    });

    members.run(seed..seed + 1, async |sim| {
        let nodes = join_all((0..3).map(async |node| Member::clone(&*sim.node(node).await))).await;
        for (cluster, _) in &nodes {
            wait_for(cluster, "reachable_nodes", 3).await;
        }
        test(sim, &nodes).await;
    });
}

async fn wait_for(cluster: &Cluster, suffix: &str, value: u64) {
    let what = format!("{suffix} of {cluster:?} is {value}");
    eventually(&what, async || metric(cluster, suffix).await == value).await;
}

/// Uses up the permits of `pipeline` every 20 ms for `duration`. Returns the admitted calls.
async fn saturate(pipeline: &Pipeline, duration: Duration) -> u32 {
    let end = Instant::now() + duration;
    let mut admitted = 0;
    while Instant::now() < end {
        while call(pipeline, 1).await.is_ok() {
            admitted += 1;
        }
        sleep(ms(20)).await;
    }

    admitted
}

/// Checks that `pipeline` admits `expected` calls per second, once it has used up the burst.
async fn assert_rate(pipeline: &Pipeline, expected: u32) {
    saturate(pipeline, ms(2_000)).await;
    let rate = saturate(pipeline, ms(3_000)).await / 3;
    assert!(
        rate.abs_diff(expected) <= expected / 20,
        "{rate}/s instead of {expected}/s"
    );
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn one_node_uses_the_whole_limit_through_a_crash_a_restart_and_a_shutdown() {
    simulate(1, Config::per_second(LIMIT), async |sim, nodes| {
        let (cluster, busy) = &nodes[2];
        assert_rate(busy, LIMIT).await;

        sim.inject(Crash(0));
        assert_rate(busy, LIMIT * 2 / 3).await;
        assert_eq!(metric(cluster, "nodes").await, 3);

        sim.heal(&Crash(0));
        wait_for(cluster, "reachable_nodes", 3).await;
        assert_rate(busy, LIMIT).await;

        sim.inject(Stop(1));
        nodes[1].0.system().terminated().await;
        assert_rate(busy, LIMIT).await;
        assert_eq!(metric(cluster, "nodes").await, 2);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_the_side_of_the_leader_reclaims_shares() {
    let config = Config::per_second(LIMIT).reclaim_after(ms(20_000));
    simulate(2, config, async |sim, nodes| {
        let minority = &nodes[0].1;
        let majority = &nodes[2].1;
        sim.inject(Partition(vec![0]));

        join_all([
            assert_rate(minority, LIMIT / 3),
            assert_rate(majority, LIMIT * 2 / 3),
        ])
        .await;
        sleep(ms(15_000)).await;
        join_all([assert_rate(minority, 0), assert_rate(majority, LIMIT)]).await;
        sim.heal(&Partition(vec![0]));

        for (cluster, _) in nodes {
            wait_for(cluster, "reachable_nodes", 3).await;
        }

        assert_rate(majority, LIMIT).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn min_nodes_keeps_the_limit_through_random_faults_and_a_long_partition() {
    let config = Config::per_second(LIMIT).min_nodes(3);
    simulate(
        3,
        config.reclaim_after(Duration::ZERO),
        async |sim, nodes| {
            // Uses up the permits that have accumulated while the cluster settled.
            join_all(nodes.iter().map(|(_, api)| saturate(api, ms(1_000)))).await;
            let faults = async {
                sim.inject_mix(&network_faults(ms(10_000))).await;
                sim.inject(Partition(vec![0]));
            };
            let load = nodes.iter().map(|(_, api)| saturate(api, ms(35_000)));
            let (admitted, ()) = tokio::join!(join_all(load), faults);
            let admitted: u32 = admitted.iter().sum();
            assert!(admitted <= 36 * LIMIT, "{admitted} calls in 35 s");

            let members = nodes[2].0.membership().members().await.unwrap();
            assert_eq!(members.len(), 2, "gossip has declared n0 down");

            sim.heal(&Partition(vec![0]));
            for (cluster, _) in nodes {
                wait_for(cluster, "reachable_nodes", 3).await;
            }

            assert_rate(&nodes[0].1, LIMIT).await;
            assert_rate(&nodes[2].1, LIMIT).await;
        },
    );
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn limiter_on_some_members_is_independent_of_another_limiter() {
    simulate(4, Config::per_second(LIMIT), async |_, nodes| {
        let name = "a".repeat(30);
        let mut others = Vec::new();
        for (cluster, _) in &nodes[1..] {
            let limiter = cluster.rate_limiter(&name, Config::per_second(100)).await;
            others.push(pipeline(&limiter.unwrap()));
        }

        sleep(ms(5_000)).await;
        let api = &nodes[2].1;
        join_all([assert_rate(&others[1], 100), assert_rate(api, LIMIT)]).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_that_leaves_but_keeps_running_admits_only_its_own_share() {
    simulate(5, Config::per_second(LIMIT), async |sim, nodes| {
        nodes[0].0.membership().leave().await.unwrap();
        wait_for(&nodes[2].0, "nodes", 2).await;
        let left = &nodes[0].1;
        let member = &nodes[2].1;
        join_all([assert_rate(left, LIMIT / 3), assert_rate(member, LIMIT)]).await;

        // Only a new process can join again.
        sim.inject(Crash(0));
    });
}

#[tokio::test(start_paused = true)]
async fn calls_pay_their_cost_and_are_rejected_after_shutdown() {
    let cluster = Deployment::default().start("n1").await;
    let config = Config::per(10, ms(3_600_000)).max_cost(3);
    let limiter = cluster.rate_limiter("api", config).await.unwrap();
    let first = pipeline(&limiter);
    let second = pipeline(&limiter);
    assert_eq!(first.snapshot().rate_limit_permits_available, Some(8));

    let too_large = RejectReason::InsufficientCapacity { cost: 4, limit: 3 };
    assert_eq!(call(&first, 4).await.unwrap_err().reason, too_large);

    call(&first, 3).await.unwrap();
    call(&second, 3).await.unwrap();
    let rejected = call(&first, 3).await.unwrap_err();
    assert_eq!(rejected.reason, RejectReason::RateLimit);
    assert_eq!(rejected.retry_after, Some(ms(100)));

    sleep(ms(2_000)).await;
    assert_eq!(metric(&cluster, "admitted_total").await, 6);
    assert_eq!(metric(&cluster, "rejected_total").await, 3);
    assert_eq!(limiter.local().available(), 2);

    stop(&cluster).await;
    sleep(ms(1_000)).await;
    assert_eq!(
        call(&first, 1).await.unwrap_err().reason,
        RejectReason::RateLimit
    );

    let late = cluster.rate_limiter("late", Config::per_second(1)).await;
    assert_contains(&late.unwrap_err().to_string(), &["shutting down"]);
}

#[tokio::test(start_paused = true)]
async fn limiter_composes_with_other_policies() {
    let cluster = Deployment::default().start("n1").await;
    let limiter = cluster.rate_limiter("api", Config::per_second(10)).await;
    let limiter = limiter.unwrap();
    let builder = || Pipeline::builder("api").leased_rate_limit(limiter.local());
    let both = builder().rate_limit(RateLimiterConfig::per_second(1));
    assert_contains(&both.build().unwrap_err().to_string(), &["rate_limit"]);

    // The bulkhead rejects the call, whose permit is then refunded.
    let guarded = builder().bulkhead(BulkheadConfig::max_concurrent_calls(1));
    let guarded = guarded.build().unwrap();
    let before = limiter.local().available();
    let _place = guarded.bulkhead().unwrap().try_acquire().unwrap();
    call(&guarded, 1).await.unwrap_err();
    assert_eq!(limiter.local().available(), before);

    while limiter.local().try_acquire(1).is_ok() {}
    let retry = RetryConfig::exponential(ms(100)..=ms(1_000));
    let waiting = Pipeline::builder("api")
        .timeout(ms(5_000))
        .non_idempotent()
        .retry(retry);
    let waiting = waiting.leased_rate_limit(limiter.local()).build().unwrap();
    call(&waiting, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn invalid_limiter_is_refused_and_leaves_its_name_free() {
    let cluster = Deployment::default().start("n1").await;
    let valid = Config::per_second(100);
    for (name, config, reason) in [
        ("api", Config::per_second(0), "`permits`"),
        ("api", Config::per(1, Duration::ZERO), "`period`"),
        ("api", valid.clone().max_cost(0), "`max_cost`"),
        ("api", valid.clone().min_nodes(0), "`min_nodes`"),
        ("api", valid.clone().burst(49), "raise it to at least 50"),
        (
            "api",
            valid.clone().max_cost(101),
            "raise it to at least 101",
        ),
        ("a/b", valid.clone(), "use a name of 1 to 30"),
    ] {
        let error = cluster.rate_limiter(name, config).await.unwrap_err();
        assert_contains(&error.to_string(), &[name, reason]);
    }

    cluster.rate_limiter("api", valid.clone()).await.unwrap();
    let again = cluster.rate_limiter("api", valid).await.unwrap_err();
    assert_contains(&again.to_string(), &["already started"]);
}
