//! Each level keeps its guarantee under faults, and shows the anomalies that it allows.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, join3};
use greenroom::testkit::{Link, TestCluster, for_seeds, run_cluster};
use greenroom_protocols::consistency::Consistency::{
    self, Causal, Eventual, Linearizable, Sequential,
};
use greenroom_protocols::consistency::{ConsistencyError, SessionToken};
use greenroom_sim::Coverage;
use greenroom_sim::check::{self, CallId, History, KeyValue, RegisterOp, RegisterRet, Violation};
use greenroom_support::effort;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::support::{NODES, Nodes, read};

/// A history in which each log is one key.
type LogHistory = History<KeyValue<usize, u64>>;

const TIMEOUT: Duration = Duration::from_millis(200);

struct Run {
    nodes: Nodes,
    /// The level of the reads that use the session token.
    level: Consistency,
    started_at: Instant,
    rng: RefCell<ChaCha8Rng>,
    /// All writes, with the reads at `level`, the linearizable reads and the eventual reads.
    histories: RefCell<[LogHistory; 3]>,
    coverage: RefCell<Coverage>,
    /// The writes with an unknown outcome, by value.
    indeterminate: RefCell<BTreeMap<u64, [CallId; 3]>>,
    values_read: RefCell<BTreeSet<u64>>,
}

impl Run {
    fn below(&self, bound: usize) -> usize {
        self.rng.borrow_mut().next_u32() as usize % bound
    }

    fn count(&self, name: &'static str) {
        self.coverage.borrow_mut().add(name, 1);
    }

    async fn write(&self, client: usize, token: &mut SessionToken, node: usize, log: usize) {
        let value = self.rng.borrow_mut().next_u64();
        let now = self.started_at.elapsed();

        let invoke = |history: &mut LogHistory| {
            history.invoke_by(client, now, (log, RegisterOp::Write(value)))
        };
        let ids = self.histories.borrow_mut().each_mut().map(invoke);
        let log = self.nodes.log(node, log).with_timeout(TIMEOUT);
        match timeout(TIMEOUT * 2, log.propose(token, value)).await {
            Ok(Ok(())) => {
                self.count("write");
                for (history, id) in self.histories.borrow_mut().iter_mut().zip(ids) {
                    history.ok(self.started_at.elapsed(), id, RegisterRet::Written);
                }
            }
            Ok(Err(ConsistencyError::Timeout(_))) => self.fail(ids),
            Ok(Err(ConsistencyError::Log(_))) | Err(_) => {
                self.count("indeterminate write");
                self.indeterminate.borrow_mut().insert(value, ids);
            }
            Ok(Err(error)) => panic!("a genuine token was rejected: {error}"),
        }
    }

    fn fail(&self, ids: [CallId; 3]) {
        for (history, id) in self.histories.borrow_mut().iter_mut().zip(ids) {
            history.fail(id);
        }
    }

    /// Makes one read for each history.
    async fn read(&self, client: usize, token: &mut SessionToken, node: usize, log: usize) {
        let read_at = async |history: usize, level: Consistency, token: &mut SessionToken| {
            let now = self.started_at.elapsed();
            let op = (log, RegisterOp::Read);
            let id = self.histories.borrow_mut()[history].invoke_by(client, now, op);

            let log = self.nodes.log(node, log).with_timeout(TIMEOUT);
            let result = read(&log, level, token).await;
            let history = &mut self.histories.borrow_mut()[history];
            match result {
                Ok(value) => {
                    self.count("read");
                    self.values_read.borrow_mut().extend(value);
                    history.ok(self.started_at.elapsed(), id, RegisterRet::Value(value));
                }
                Err(ConsistencyError::Timeout(_)) if level != Eventual => {
                    self.count("refused read");
                    history.fail(id);
                }
                Err(error) => panic!("the {level:?} read failed: {error}"),
            }
        };

        join3(
            read_at(0, self.level, token),
            read_at(1, Linearizable, &mut SessionToken::default()),
            read_at(2, Eventual, &mut SessionToken::default()),
        )
        .await;
    }

    /// Makes a few calls. Anomalies need writes that `victim` misses and reads that it serves, so
    /// these are favored.
    async fn run_client(&self, client: usize, token: &mut SessionToken, victim: usize) {
        let mut log = client % 2;
        for step in 0..5 {
            let is_write = self.below(10) < if step == 0 { 7 } else { 2 };
            let node = match self.below(10) < if is_write { 1 } else { 6 } {
                true => victim,
                false => (victim + 1 + self.below(2)) % 3,
            };

            match is_write {
                true => self.write(client, token, node, log).await,
                false => self.read(client, token, node, log).await,
            }

            *token = token.to_string().parse().expect("a token parses");
            log = (log + usize::from(self.below(10) < 8)) % 2;
        }
    }

    async fn inject_fault(&self, cluster: &TestCluster, victim: &str) {
        match self.below(4) {
            0 => {
                self.count("restart");
                cluster.isolate(&[victim]);
                cluster.restart(victim).await;
            }
            1 => {
                self.count("slow link");
                for other in NODES.into_iter().filter(|other| *other != victim) {
                    cluster.set_link(other, victim, Link::stream(Duration::ZERO..TIMEOUT));
                }
            }
            _ => {
                self.count("partition");
                cluster.isolate(&[victim]);
            }
        }
    }
}

/// Waits until the eventual reads of all replicas return the last write to `log`.
async fn converge(nodes: &Nodes, log: usize) {
    for _ in 0..600 {
        let mut values = Vec::new();
        let mut token = SessionToken::default();
        for (node, level) in [
            (0, Eventual),
            (1, Eventual),
            (2, Eventual),
            (0, Linearizable),
        ] {
            values.push(read(&nodes.log(node, log), level, &mut token).await);
        }

        if values
            .iter()
            .all(|value| value.is_ok() && *value == values[0])
        {
            return;
        }

        sleep(Duration::from_millis(100)).await;
    }

    panic!("the replicas did not converge");
}

async fn simulate(cluster: &TestCluster, seed: u64, level: Consistency) -> Run {
    let run = Run {
        nodes: Nodes::start(cluster).await,
        level,
        started_at: Instant::now(),
        rng: RefCell::new(ChaCha8Rng::seed_from_u64(seed)),
        histories: RefCell::default(),
        coverage: RefCell::default(),
        indeterminate: RefCell::default(),
        values_read: RefCell::default(),
    };

    let mut tokens: [SessionToken; 3] = Default::default();
    for round in 0..3 {
        let victim = run.below(3);
        run.inject_fault(cluster, NODES[victim]).await;

        // Otherwise the calls may overlap with an election.
        if run.below(4) > 0 {
            run.nodes.catch_up((victim + 1) % 3).await;
        }

        let clients = tokens.iter_mut().enumerate();
        join_all(clients.map(|(client, token)| run.run_client(client, token, victim))).await;

        // The other clients soon know a write that `victim` lacks, so it rarely serves them.
        let newcomer = tokens.len() + round;
        let mut token = SessionToken::default();
        run.read(newcomer, &mut token, victim, 0).await;
        cluster.heal_all();

        for log in 0..2 {
            converge(&run.nodes, log).await;
        }
    }

    // A write that nobody read cannot explain any result, and would only slow down the search.
    for (value, ids) in run.indeterminate.take() {
        if !run.values_read.borrow().contains(&value) {
            run.fail(ids);
        }
    }

    run
}

#[test]
fn levels_keep_their_guarantees_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..12), |seed| {
        let level = [Sequential, Causal][seed as usize % 2];
        let (histories, counts) = run_cluster(seed, async |cluster| {
            let run = simulate(cluster, seed, level).await;
            (run.histories.take(), run.coverage.take())
        });
        coverage += counts;

        let [session, linearizable, eventual] = &histories;
        let mut count = |anomaly, checked: Result<(), Violation>| {
            let is_found = checked.is_err_and(|error| !error.to_string().contains("gave up"));
            coverage.add(anomaly, u64::from(is_found));
        };
        check::linearizable(linearizable).unwrap();
        check::causal(session).unwrap();

        if level == Sequential {
            check::sequential(session).unwrap();
            count("stale sequential read", check::linearizable(session));
        } else {
            count("causal but not sequential", check::sequential(session));
        }

        count("own write missed", check::read_your_writes(eventual));
        count("non-monotonic read", check::monotonic_reads(eventual));
    });

    if effort::IS_FULL {
        coverage.require([
            ("partition", 10),
            ("restart", 4),
            ("slow link", 4),
            ("write", 100),
            ("read", 500),
            ("indeterminate write", 5),
            ("refused read", 50),
            ("stale sequential read", 1),
            ("causal but not sequential", 1),
            ("own write missed", 1),
            ("non-monotonic read", 1),
        ]);
    }
}
