//! Protocol metrics as Prometheus scrapes them, and the alert rules and docs that name them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::future::ready;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::{Node, TestCa};
use greenroom::testkit::run_cluster;
use greenroom_durable::EntityRuntime;
use greenroom_durable::inspect::Inspector;
use greenroom_durable::saga::{
    SagaConfig, SagaDefinition, Sagas, SagasExt, StepConfig, StepContext, StepError,
};
use greenroom_protocols::Membership;
use greenroom_protocols::journal::{FileStorage, JournalStore, MemoryDisk};
use greenroom_protocols::replicated_log::{
    KeyValue, MemberKind, ReplicatedLog, ReplicatedLogExt, Sessions,
};
use greenroom_protocols::sharding::Sharding;
use greenroom_protocols::two_phase::{Coordinator, CoordinatorExt, TwoPhaseConfig};
use greenroom_resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline};
use metrics::set_default_local_recorder;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use tokio::time::{sleep, timeout};

use crate::bank::{Bank, NORTH, SOUTH, open_accounts};
use crate::test_store::MemoryStore;

const SECOND: Duration = Duration::from_secs(1);
const SHARDS: &[(&str, &str)] = &[("group", "shards")];

fn new_recorder() -> Arc<PrometheusRecorder> {
    Arc::new(PrometheusBuilder::new().build_recorder())
}

/// Returns the value of the only series of `greenroom_{name}` that has all of `labels`.
#[track_caller]
fn value(recorder: &PrometheusRecorder, name: &str, labels: &[(&str, &str)]) -> f64 {
    let text = recorder.handle().render();
    let prefix = format!("greenroom_{name}{{");
    let has_labels = |line: &&str| {
        let has = |(key, value): &(&str, &str)| line.contains(&format!("{key}=\"{value}\""));
        line.starts_with(&prefix) && labels.iter().all(has)
    };
    let [line] = text.lines().filter(has_labels).collect::<Vec<_>>()[..] else {
        panic!("expected one series of {name} with {labels:?} in:\n{text}");
    };

    let value = line.rsplit(' ').next().and_then(|text| text.parse().ok());
    value.expect("the line ends with a number")
}

fn spawn_reporter(inspector: Inspector, system: &System) -> tokio::task::JoinHandle<()> {
    let system = system.clone();
    tokio::spawn(async move { inspector.report_metrics(&system, SECOND / 10).await })
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn age_of_an_in_doubt_transaction_is_reported() {
    // Kill the coordinator later each time, until that happens between the vote and the decision.
    let is_reported = (0..20).any(|millis| {
        let recorder = new_recorder();
        let _guard = set_default_local_recorder(&recorder);

        run_cluster(1, async |cluster| {
            let bank = Bank::start(cluster).await;
            bank.deposit(&NORTH, "ann", 100).await;
            bank.deposit(&SOUTH, "bob", 100).await;

            let transfer = bank.transfer("ann", "bob", 30);
            let _ = timeout(Duration::from_millis(millis), transfer).await;
            cluster.kill("bank");

            let inspector = Inspector::default().participant("north", &bank.participant("north"));
            spawn_reporter(inspector, &System::new("north"));
            sleep(20 * SECOND).await;

            let count = value(&recorder, "transactions_in_doubt", &[]);
            let age = value(&recorder, "transactions_in_doubt_max_age_seconds", &[]);
            assert_eq!(age.round(), count * 20.0);

            count == 1.0
        })
    });
    assert!(is_reported, "no run left a transaction in doubt");
}

/// Defines sagas that complete with input 0, are compensated with 1, and get stuck
/// with 2.
fn trips() -> SagaDefinition<u8> {
    let book = |step: StepContext<u8>| match *step.input() {
        0 => ready(Ok(())),
        _ => ready(Err(StepError::Refused("full".to_owned()))),
    };
    let cancel = |step: StepContext<u8>| match *step.input() {
        2 => ready(Err(StepError::Unknown("closed".to_owned()))),
        _ => ready(Ok(())),
    };
    let definition = SagaDefinition::builder("trips")
        .config(SagaConfig::default().steps(StepConfig::default().max_compensation_attempts(1)))
        .compensatable("hotel", [], |_: StepContext<u8>| ready(Ok(())), cancel)
        .compensatable("flight", ["hotel"], book, cancel);

    definition.build().expect("the definition is valid")
}

#[test]
fn sagas_are_counted_until_the_system_stops() {
    greenroom::testkit::run(1, count_sagas);
}

async fn count_sagas(system: System) {
    let recorder = new_recorder();
    let _guard = set_default_local_recorder(&recorder);
    let sagas = crate::saga::open(&system, &MemoryDisk::default(), trips()).await;
    let sagas = sagas.expect("the sagas open");
    let reporter = spawn_reporter(Inspector::default().sagas("trips", &sagas), &system);

    for (id, input) in [0, 0, 0, 1, 1, 2].into_iter().enumerate() {
        let _ = timeout(30 * SECOND, sagas.run(id.to_string(), input)).await;
    }

    let finished = |outcome| value(&recorder, "sagas_finished_total", &[("outcome", outcome)]);
    assert_eq!(["completed", "compensated"].map(finished), [3.0, 2.0]);

    for name in ["sagas_in_flight", "sagas_stuck"] {
        assert_eq!(value(&recorder, name, &[("orchestrator", "trips")]), 1.0);
    }

    let is_up = || value(&recorder, "component_up", &[("component", "sagas.trips")]);
    assert_eq!(is_up(), 1.0);

    system.shutdown().await.expect("it stops");
    timeout(SECOND, reporter)
        .await
        .expect("it stops")
        .expect("it stops");
    assert_eq!(is_up(), 0.0);
}

/// Runs every kind of component on a node with TLS, a peer and a disk, and reports all metrics.
async fn run_full_node(recorder: &PrometheusRecorder) -> Result<(), Box<dyn std::error::Error>> {
    let _guard = set_default_local_recorder(recorder);
    let ca = TestCa::new()?;
    let system = System::new("shop");
    let mut nodes = Vec::new();
    for name in ["ann", "bob"] {
        let node = Node::builder(name, "127.0.0.1:0").tls(ca.issue(name)?.identity());
        nodes.push(node.start(&system).await?);
    }

    let node = &nodes[0];
    node.connect(nodes[1].address()).await?;
    let dir = tempfile::tempdir()?;
    let storage = FileStorage::open(dir.path().join("journals"))?;
    let store = JournalStore::open(&system, "journals", storage).await?;
    let log = ReplicatedLog::builder(node, "shards");
    let log = log.initial_member("ann".parse()?, MemberKind::Voter, "ann");
    let log = log.start(&system, store.journal("shards")).await?;

    let prices = ReplicatedLog::<Sessions<KeyValue>>::builder(node, "prices");
    let prices = prices.initial_member("ann".parse()?, MemberKind::Voter, "ann");
    let prices = prices.start(&system, store.journal("prices")).await?;
    let sharding = Sharding::builder(node, "shop").coordinator_log(&log);
    let (_, participant) = open_accounts(&system, &NORTH, store.journal("north")).await?;
    let journal = store.journal("teller");
    let config = TwoPhaseConfig::default();
    let coordinator = Coordinator::open(&system, "teller", journal, config).await?;

    let sharding = sharding.start(&system).await?;
    let runtime = EntityRuntime::new(&system, &sharding, Arc::new(MemoryStore::default()));
    let inspector = Inspector::default()
        .node(node)
        .membership(&Membership::builder(node).start(&system).await?)
        .log("shards", &log)
        .log("prices", &prices)
        .sharding("shop", &crate::idle::host_idle(sharding).await?)
        .sagas("trips", &Sagas::open(&runtime, "trips", trips()).await?)
        .coordinator("teller", &coordinator)
        .participant("north", &participant);

    Pipeline::builder("bank")
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .bulkhead(BulkheadConfig::max_concurrent_calls(8))
        .build()?
        .report_metrics();

    let reporter = system.clone();
    tokio::spawn(async move { reporter.report_metrics(SECOND / 10).await });
    let reporter = spawn_reporter(inspector, &system);

    let is_complete = |text: String| {
        let is_down =
            |line: &str| line.starts_with("greenroom_component_up") && line.ends_with('0');
        text.contains("greenroom_raft_has_leader{system=\"shop\",group=\"shards\"} 1")
            && !text.lines().any(is_down)
            && text.contains("greenroom_sessions{")
            && value(recorder, "raft_fsync_duration_seconds_count", SHARDS) > 0.0
    };

    let reported = async {
        while !is_complete(recorder.handle().render()) {
            sleep(SECOND / 10).await;
        }
    };
    timeout(60 * SECOND, reported).await?;
    reporter.abort();

    Ok(system.shutdown().await?)
}

fn repository_file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("greenroom_"));
    names.collect()
}

#[tokio::test]
async fn alert_rules_and_docs_match_the_metrics_of_a_real_node() {
    let recorder = new_recorder();
    run_full_node(&recorder).await.unwrap();
    assert_eq!(value(&recorder, "peers", &[("state", "connected")]), 1.0);
    assert_eq!(value(&recorder, "peers", &[("state", "lost")]), 0.0);

    // `TestCa` issues certificates for the years from 1975 to 4000.
    let time = |name| {
        value(
            &recorder,
            &format!("certificate_{name}_timestamp_seconds"),
            &[],
        )
    };
    assert_eq!(
        ["not_before", "expiry"].map(time),
        [157_766_400.0, 64_060_588_800.0]
    );
    assert!(value(&recorder, "raft_fsync_duration_seconds_sum", SHARDS) > 0.0);

    let text = recorder.handle().render();
    let reported = metric_names(&text);
    let rules = fs::read_to_string(repository_file("deploy/alerts.yml")).unwrap();
    let docs = fs::read_to_string(repository_file("docs/metrics.md")).unwrap();
    let rows = docs
        .lines()
        .filter(|line| line.starts_with("| `greenroom_"));
    let table: String = rows.collect();
    let alerted = metric_names(&rules);

    let documented = metric_names(&table);
    assert!(!alerted.is_empty());

    for name in alerted.union(&documented) {
        // This node does not run these components. Their own tests check their metrics.
        let elsewhere = [
            "cache",
            "clock_",
            "consistency",
            "crdt",
            "disk_",
            "entity_",
            "global_rate_limit",
            "inbox_",
            "log_proxy",
            "node_",
            "paxos",
            "pbft",
            "postgres_",
            "projection_",
            "purge_",
            "timer",
            "voters_",
        ];

        let is_elsewhere = |prefix| name.starts_with(&format!("greenroom_{prefix}"));
        let is_reported = reported.contains(name) || elsewhere.into_iter().any(is_elsewhere);
        assert!(is_reported, "{name} is not reported");
    }

    // The metrics of actors and pipelines have their own pages.
    let other_pages = [
        "actor", "mailbox", "messages", "dead", "pipeline", "breaker", "bulkhead",
    ];
    for name in reported {
        let has_prefix = |prefix: &&str| name["greenroom_".len()..].starts_with(prefix);
        let name = name.trim_end_matches("_sum").trim_end_matches("_count");
        let is_documented = documented.contains(name) || other_pages.iter().any(has_prefix);
        assert!(is_documented, "{name} is not in docs/metrics.md");
    }
}

#[tokio::test]
#[ignore = "requires promtool"]
async fn promtool_accepts_the_metrics_and_the_alert_rules() {
    let recorder = new_recorder();
    run_full_node(&recorder).await.unwrap();
    let scrape = tempfile::NamedTempFile::new().unwrap();
    fs::write(&scrape, recorder.handle().render()).unwrap();

    for arguments in [
        "check metrics",
        "check rules alerts.yml",
        "test rules alerts_test.yml",
    ] {
        let output = Command::new("promtool")
            .args(arguments.split(' '))
            .current_dir(repository_file("deploy"))
            .stdin(File::open(&scrape).unwrap())
            .output()
            .expect("promtool is installed");
        assert!(output.status.success(), "{arguments}: {output:?}");
    }
}
