//! Every documented metric is reported with the right name, labels and value.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{Backoff, Jitter};
use metrics::{Counter, CounterFn, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder};
use metrics::{SharedString, Unit, set_default_local_recorder};

/// Stores the latest value of each series, keyed by `kind name{label=value,..}`.
#[derive(Clone, Default)]
struct TestRecorder(Arc<Mutex<BTreeMap<String, f64>>>);

struct SeriesHandle(TestRecorder, String);

impl SeriesHandle {
    fn store(&self, value: f64) {
        let mut series = self.0.0.lock().expect("lock is not poisoned");
        series.insert(self.1.clone(), value);
    }
}

impl CounterFn for SeriesHandle {
    fn increment(&self, _: u64) {
        panic!("counters should be set with `absolute`");
    }

    fn absolute(&self, value: u64) {
        // Like real recorders, never decrease a counter, so that an overcount stays visible.
        self.store(self.0.value(&self.1).max(value as f64));
    }
}

impl GaugeFn for SeriesHandle {
    fn increment(&self, _: f64) {
        panic!("gauges should be updated with `set`");
    }

    fn decrement(&self, _: f64) {
        panic!("gauges should be updated with `set`");
    }

    fn set(&self, value: f64) {
        self.store(value);
    }
}

impl TestRecorder {
    fn handle(&self, kind: &str, key: &Key) -> Arc<SeriesHandle> {
        let labels = key
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()));
        let labels: Vec<_> = labels.collect();
        let name = format!("{kind} {}{{{}}}", key.name(), labels.join(","));
        Arc::new(SeriesHandle(self.clone(), name))
    }

    fn value(&self, name: &str) -> f64 {
        let series = self.0.lock().expect("lock is not poisoned");
        *series.get(name).unwrap_or(&-1.0)
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.handle("counter", key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.handle("gauge", key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("no histogram is documented: {key}")
    }
}

enum Job {
    Noop,
    Fail,
    Work(Duration),
    Finish,
    /// Tries to start a timer, a task and a stream.
    StartAll,
}

struct Worker;

impl Actor for Worker {
    type Msg = Job;

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> ActorResult {
        match job {
            Job::Noop => {}
            Job::Fail => return Err(Failure::message("injected failure")),
            Job::Work(duration) => tokio::time::sleep(duration).await,
            Job::Finish => ctx.stop(),
            Job::StartAll => {
                _ = ctx.set_timer("timer", REPORT_INTERVAL, Job::Noop);
                _ = ctx.spawn_task(async {});
                _ = ctx.attach_stream(futures::stream::empty::<()>(), |_| Job::Noop);
            }
        }
        Ok(())
    }
}

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Sleeps for one report interval.
async fn wait_for_report() {
    tokio::time::sleep(REPORT_INTERVAL).await;
}

#[tokio::test(start_paused = true)]
async fn each_documented_metric_is_reported_by_name_and_labels() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);
    let system = System::new("shop");
    let reporter = system.clone();
    let reporter = tokio::spawn(async move { reporter.report_metrics(REPORT_INTERVAL).await });
    tokio::time::sleep(Duration::from_secs(1)).await;

    for name in [
        "messages_handled_total",
        "actor_failures_total",
        "actor_restarts_total",
        "actors_spawned_total",
        "slow_handlers_total",
        "actor_limit_refusals_total",
    ] {
        assert_eq!(
            recorder.value(&format!("counter greenroom_{name}{{system=shop}}")),
            0.0,
            "{name}"
        );
    }

    for name in [
        "actors",
        "actors_restarting",
        "actors_abandoned",
        "mailbox_depth",
        "mailbox_max_utilization_ratio",
    ] {
        assert_eq!(
            recorder.value(&format!("gauge greenroom_{name}{{system=shop}}")),
            0.0,
            "{name}"
        );
    }

    let reasons = [
        "stopped",
        "failed",
        "killed",
        "expired",
        "overflow",
        "displaced",
        "stale",
        "lost",
        "subscriber_full",
        "shed",
        "unreachable",
        "node_lost",
    ];

    for reason in reasons {
        let name = format!("counter greenroom_dead_letters_total{{system=shop,reason={reason}}}");
        assert_eq!(recorder.value(&name), 0.0, "{reason}");
    }

    let count = recorder.0.lock().expect("lock is not poisoned").len();
    let stream_series = 3;
    let expected = 11 + reasons.len() + stream_series;
    assert_eq!(count, expected, "expected no undocumented series");

    system.shutdown().await.expect("no actor is abandoned");
    reporter.await.expect("reporter exits on shutdown");
}

#[tokio::test(start_paused = true)]
async fn restarting_actors_and_refusals_at_a_limit_are_counted() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);
    let system = System::builder("shop").max_timers(0).max_tasks(0).build();
    let reporter = system.clone();
    tokio::spawn(async move { reporter.report_metrics(REPORT_INTERVAL).await });

    let backoff = Backoff::constant(REPORT_INTERVAL * 3 / 2).jitter(Jitter::None);
    let worker = system.spawn("a", || Worker).backoff(backoff).await.unwrap();
    worker.tell(Job::StartAll).await.expect("tell succeeds");
    worker.tell(Job::Fail).await.expect("tell succeeds");
    tokio::time::sleep(Duration::from_secs(1)).await;

    for restarting in [1.0, 0.0] {
        wait_for_report().await;
        let values = [
            "gauge greenroom_actors_restarting{system=shop}",
            "counter greenroom_actor_limit_refusals_total{system=shop}",
        ];
        assert_eq!(values.map(|name| recorder.value(name)), [restarting, 3.0]);
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_are_accurate_and_include_terminated_actors() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);
    let system = System::new("shop");
    let reporter = system.clone();
    let reporter = tokio::spawn(async move { reporter.report_metrics(REPORT_INTERVAL).await });
    let counter = |name: &str| recorder.value(&format!("counter greenroom_{name}{{system=shop}}"));
    let gauge = |name: &str| recorder.value(&format!("gauge greenroom_{name}{{system=shop}}"));

    let dead_letters = |reason: &str| {
        recorder.value(&format!(
            "counter greenroom_dead_letters_total{{system=shop,reason={reason}}}"
        ))
    };
    let a = system.spawn("a", || Worker).await.expect("name is unused");
    let b = system
        .spawn("b", || Worker)
        .mailbox(|m| m.capacity(8))
        .await;

    let b = b.expect("name is unused");
    for job in [Job::Noop, Job::Fail, Job::Noop, Job::Noop, Job::Finish] {
        a.tell(job).await.expect("tell succeeds");
    }

    b.tell(Job::Work(REPORT_INTERVAL * 3))
        .await
        .expect("tell succeeds");
    tokio::task::yield_now().await;

    for _ in 0..6 {
        b.tell(Job::Noop).await.expect("tell succeeds");
    }

    a.terminated().await;
    wait_for_report().await;
    assert_eq!(counter("actors_spawned_total"), 2.0);
    assert_eq!(gauge("actors"), 1.0);
    assert_eq!(
        counter("messages_handled_total"),
        4.0,
        "messages of the terminated actor should still count"
    );
    assert_eq!(
        (
            counter("actor_failures_total"),
            counter("actor_restarts_total")
        ),
        (1.0, 1.0)
    );
    assert_eq!(
        (dead_letters("failed"), dead_letters("stopped")),
        (1.0, 0.0)
    );
    assert_eq!(mailbox_gauges(&recorder), (6.0, 0.75));

    wait_for_report().await;
    b.kill();
    b.terminated().await;
    wait_for_report().await;
    assert_eq!(gauge("actors"), 0.0);
    assert_eq!(mailbox_gauges(&recorder), (0.0, 0.0));
    assert_eq!(
        (dead_letters("stopped"), dead_letters("killed")),
        (6.0, 1.0)
    );

    // The final report is made at shutdown, not one interval later.
    let c = system.spawn("c", || Worker).await.expect("name is unused");
    c.tell(Job::Noop).await.expect("tell succeeds");
    system.shutdown().await.expect("no actor is abandoned");
    reporter.await.expect("reporter exits on shutdown");
    assert_eq!(counter("messages_handled_total"), 5.0);
    assert_eq!(counter("actors_spawned_total"), 3.0);
    assert_eq!(counter("slow_handlers_total"), 1.0);
}

/// Returns the mailbox depth and the maximum mailbox utilization of the system `shop`.
fn mailbox_gauges(recorder: &TestRecorder) -> (f64, f64) {
    (
        recorder.value("gauge greenroom_mailbox_depth{system=shop}"),
        recorder.value("gauge greenroom_mailbox_max_utilization_ratio{system=shop}"),
    )
}

#[tokio::test(start_paused = true)]
async fn systems_are_distinguished_by_label() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);

    for (name, actors) in [("one", 1), ("two", 2)] {
        let system = System::new(name);
        for number in 0..actors {
            let spawn = system.spawn(number.to_string(), || Worker);
            spawn.await.expect("name is unused");
        }

        // Dropping the future stops the reporting.
        let report = std::pin::pin!(system.report_metrics(Duration::ZERO));
        let timeout = std::pin::pin!(tokio::time::sleep(Duration::from_millis(5)));
        futures::future::select(report, timeout).await;
    }

    assert_eq!(recorder.value("gauge greenroom_actors{system=one}"), 1.0);
    assert_eq!(recorder.value("gauge greenroom_actors{system=two}"), 2.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actors_terminating_during_a_report_are_not_counted_twice() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);
    let system = System::new("busy");
    let rounds = 300;

    // Enough actors that one report takes longer than a worker lives.
    for number in 0..2_000 {
        let spawn = system.spawn(format!("idle-{number}"), || Worker);
        spawn.await.expect("name is unused");
    }

    let work = {
        let system = system.clone();
        tokio::spawn(async move {
            for round in 0..rounds {
                let name = round.to_string();
                let worker = system.spawn(name, || Worker).await.expect("name is unused");
                for _ in 0..100 {
                    worker.tell(Job::Noop).await.expect("tell succeeds");
                }

                worker.stop();
                worker.terminated().await;
            }

            system.shutdown().await
        })
    };

    system.report_metrics(Duration::from_millis(1)).await;
    work.await
        .expect("no panic")
        .expect("no actor is abandoned");

    let handled = recorder.value("counter greenroom_messages_handled_total{system=busy}");
    assert_eq!(
        handled,
        f64::from(rounds * 100),
        "the counter should never overshoot"
    );
}

mod streams {
    use futures::{StreamExt, stream};
    use greenroom::remote::{NodeBuilder, RemoteStream};
    use greenroom::testkit::run_cluster;

    use super::*;

    struct Feed;

    #[actor(remote = "test/feed@1")]
    impl Feed {
        #[message]
        fn open(&mut self) -> RemoteStream<u8> {
            RemoteStream::from_try_stream(stream::iter([Ok(1), Ok(2), Err("no more")]))
        }
    }

    #[test]
    fn streams_are_counted_on_both_nodes() {
        let recorder = TestRecorder::default();
        let _guard = set_default_local_recorder(&recorder);

        run_cluster(0, async |cluster| {
            let setup = async |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.unwrap();
                node.publish("feed", &system.spawn("feed", || Feed).await.unwrap());
                tokio::spawn(async move { system.report_metrics(REPORT_INTERVAL).await });
                node
            };
            cluster.start("a", setup).await;

            let peer = cluster.start("b", setup).await.connect("a").await.unwrap();
            let feed: ActorRef<FeedMsg> = peer.lookup("feed").await.unwrap();

            let values = || {
                [
                    "gauge greenroom_streams_active{system=a}",
                    "counter greenroom_stream_items_sent_total{system=a}",
                    "counter greenroom_stream_failures_total{system=b}",
                ]
                .map(|name| recorder.value(name))
            };

            let stream = feed.open().await.unwrap();
            wait_for_report().await;
            assert_eq!(values(), [1.0, 0.0, 0.0]);
            assert_eq!(stream.count().await, 3);

            wait_for_report().await;
            assert_eq!(values(), [0.0, 2.0, 1.0]);
        });
    }
}
