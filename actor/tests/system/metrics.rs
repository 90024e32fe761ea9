//! Metrics: each that is documented is reported, by its name and labels, and says what is so.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use metrics::{Counter, CounterFn, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder};
use metrics::{SharedString, Unit, set_default_local_recorder};

/// Keeps the last value of each series, by `kind name{label=value,..}`.
#[derive(Clone, Default)]
struct TestRecorder(Arc<Mutex<BTreeMap<String, f64>>>);

struct SeriesHandle(TestRecorder, String);

impl SeriesHandle {
    fn store(&self, value: f64) {
        let mut series = self.0.0.lock().expect("nobody panics with it");
        series.insert(self.1.clone(), value);
    }
}

impl CounterFn for SeriesHandle {
    fn increment(&self, _: u64) {
        panic!("counts are absolute");
    }

    fn absolute(&self, value: u64) {
        // As recorders do: one that was too high once stays so.
        self.store(self.0.value(&self.1).max(value as f64));
    }
}

impl GaugeFn for SeriesHandle {
    fn increment(&self, _: f64) {
        panic!("gauges are set");
    }

    fn decrement(&self, _: f64) {
        panic!("gauges are set");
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
        let series = self.0.lock().expect("nobody panics with it");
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
}

struct Worker;

impl Actor for Worker {
    type Msg = Job;

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> ActorResult {
        match job {
            Job::Noop => {}
            Job::Fail => return Err(Failure::message("told to")),
            Job::Work(duration) => tokio::time::sleep(duration).await,
            Job::Finish => ctx.stop(),
        }
        Ok(())
    }
}

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Lets the time of one more report pass.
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
    ] {
        assert_eq!(
            recorder.value(&format!("counter greenroom_{name}{{system=shop}}")),
            0.0,
            "{name}"
        );
    }
    for name in [
        "actors",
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
        "unsubscribed",
        "shed",
        "unreachable",
        "node_lost",
    ];
    for reason in reasons {
        let name = format!("counter greenroom_dead_letters_total{{system=shop,reason={reason}}}");
        assert_eq!(recorder.value(&name), 0.0, "{reason}");
    }
    let count = recorder.0.lock().expect("nobody panics with it").len();
    assert_eq!(count, 8 + reasons.len(), "no others");
    system.shutdown().await.expect("nobody was abandoned");
    reporter.await.expect("it ends with the system");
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
    let a = system
        .spawn("a", || Worker)
        .await
        .expect("the name is free");
    let b = system
        .spawn("b", || Worker)
        .mailbox(|m| m.capacity(8))
        .await;
    let b = b.expect("the name is free");
    for job in [Job::Noop, Job::Fail, Job::Noop, Job::Noop, Job::Finish] {
        a.tell(job).await.expect("room");
    }
    b.tell(Job::Work(REPORT_INTERVAL * 3)).await.expect("room");
    tokio::task::yield_now().await;
    for _ in 0..6 {
        b.tell(Job::Noop).await.expect("room");
    }
    a.terminated().await;
    wait_for_report().await;
    assert_eq!(counter("actors_spawned_total"), 2.0);
    assert_eq!(gauge("actors"), 1.0);
    assert_eq!(
        counter("messages_handled_total"),
        4.0,
        "of the one that has ended"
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
    assert_eq!(
        (
            gauge("mailbox_depth"),
            gauge("mailbox_max_utilization_ratio")
        ),
        (6.0, 0.75)
    );
    b.kill();
    b.terminated().await;
    wait_for_report().await;
    assert_eq!(gauge("actors"), 0.0);
    assert_eq!(
        (
            gauge("mailbox_depth"),
            gauge("mailbox_max_utilization_ratio")
        ),
        (0.0, 0.0)
    );
    assert_eq!(
        (dead_letters("stopped"), dead_letters("killed")),
        (6.0, 1.0)
    );
    // The last report comes with the end, not an interval later.
    let c = system
        .spawn("c", || Worker)
        .await
        .expect("the name is free");
    c.tell(Job::Noop).await.expect("room");
    system.shutdown().await.expect("nobody was abandoned");
    reporter.await.expect("it ends with the system");
    assert_eq!(counter("messages_handled_total"), 5.0);
    assert_eq!(counter("actors_spawned_total"), 3.0);
}

#[tokio::test(start_paused = true)]
async fn systems_are_distinguished_by_label() {
    let recorder = TestRecorder::default();
    let _guard = set_default_local_recorder(&recorder);
    for (name, actors) in [("one", 1), ("two", 2)] {
        let system = System::new(name);
        for number in 0..actors {
            let spawn = system.spawn(number.to_string(), || Worker);
            spawn.await.expect("the name is free");
        }
        // Dropped, it reports no more.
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
    let (system, rounds) = (System::new("busy"), 300);
    // So many that to look at all takes longer than one of them lives.
    for number in 0..2_000 {
        let spawn = system.spawn(format!("idle-{number}"), || Worker);
        spawn.await.expect("the name is free");
    }
    let work = {
        let system = system.clone();
        tokio::spawn(async move {
            for round in 0..rounds {
                let name = round.to_string();
                let worker = system
                    .spawn(name, || Worker)
                    .await
                    .expect("the name is free");
                for _ in 0..100 {
                    worker.tell(Job::Noop).await.expect("room");
                }
                worker.stop();
                worker.terminated().await;
            }
            system.shutdown().await
        })
    };
    system.report_metrics(Duration::from_millis(1)).await;
    work.await.expect("no panic").expect("nobody was abandoned");
    let handled = recorder.value("counter greenroom_messages_handled_total{system=busy}");
    assert_eq!(
        handled,
        f64::from(rounds * 100),
        "and was never more on the way"
    );
}
