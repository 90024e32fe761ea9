//! The guarantees of a replicated log and of its building blocks, on the built-in Raft.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::FenceGuard;
use greenroom_protocols::consistency::Consistency::{Causal, Eventual, Linearizable, Sequential};
use greenroom_protocols::consistency::{ConsistencyError, LogSet, SessionToken, Tracked};
use greenroom_protocols::lock::{self, Locks};
use greenroom_protocols::replicated_log::{
    KeyValue, KvActor, KvActorCalls as _, KvCommand, Leadership, LogElectionExt, MemberKind,
    ProposeError, ReplicatedLog, ReplicatedLogExt, SessionRequest, SessionResponse, Sessions,
    StateMachine,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::support::{Command, NODES, Registers, TestReplicas};
use crate::consistency::support::{Latest, read};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Three replicas of a log. They compact the log about every 20 commands.
struct ReplicaGroup<'a, A: StateMachine>(&'a TestCluster, TestReplicas<A>);

impl<'a, A: StateMachine> ReplicaGroup<'a, A> {
    async fn start(cluster: &'a TestCluster) -> Self {
        Self(cluster, TestReplicas::start(cluster).await)
    }

    fn name(&self, index: usize) -> NodeName {
        NODES[index].parse().expect("valid name")
    }

    fn log(&self, index: usize) -> ReplicatedLog<A> {
        self.1.log(NODES[index])
    }

    fn system(&self, index: usize) -> System {
        self.1.system(NODES[index])
    }

    /// Kills a replica and restarts it from its persisted state.
    async fn restart(&self, index: usize) {
        self.0.restart(NODES[index]).await;
    }

    /// Partitions a replica from the others.
    fn isolate(&self, index: usize) {
        let others = NODES.into_iter().filter(|other| *other != NODES[index]);
        others.for_each(|other| self.0.partition(NODES[index], other));
    }

    fn heal(&self) {
        self.0.heal_all();
    }
}

#[test]
fn embedded_raft_passes_conformance_suite_under_random_faults() {
    for_seeds(0..1, |seed| {
        run_cluster(seed, async |cluster| {
            check_replication(&ReplicaGroup::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_single_leader(&ReplicaGroup::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_locks(&ReplicaGroup::start(cluster).await).await
        });

        run_cluster(seed, async |cluster| {
            check_singleton(&ReplicaGroup::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_kv_actors(&ReplicaGroup::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_invalid_commands_are_rejected(&ReplicaGroup::start(cluster).await).await
        });

        run_cluster(seed, async |cluster| {
            check_session_tokens(&ReplicaGroup::start(cluster).await).await
        });
    });
}

/// Waits until a replica reports that it is the leader. A killed or partitioned leader may report
/// leadership until its lease expires, and no other replica can be the leader before then.
async fn wait_for_leader<A: StateMachine>(group: &ReplicaGroup<'_, A>) -> (usize, Leadership) {
    loop {
        let leadership_of = |index| Some((index, group.log(index).leadership()?));
        if let Some(leader) = (0..3).find_map(leadership_of) {
            return leader;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn check_replication(group: &ReplicaGroup<'_, Registers>) {
    commands_apply_once_and_are_visible_on_all_replicas(group).await;
    isolated_leader_is_fenced_and_catches_up(group).await;
    restarted_replica_recovers_its_state(group).await;
    membership_change_removes_omitted_replicas(group).await;
}

async fn commands_apply_once_and_are_visible_on_all_replicas(group: &ReplicaGroup<'_, Registers>) {
    let mut sum = 0;
    for number in 1..=60 {
        sum += number;
        let index = number as usize;
        let result = group.log(index % 3).propose(&Command::Add(7, number)).await;
        assert_eq!(result, Ok(sum));

        let observed = group
            .log((index + 1) % 3)
            .read(|state| state.value(7))
            .await;
        assert_eq!(observed, Ok(sum));
    }
}

async fn isolated_leader_is_fenced_and_catches_up(group: &ReplicaGroup<'_, Registers>) {
    let (index, old_leadership) = wait_for_leader(group).await;
    let fence = |value| old_leadership.fence(value).expect("the lease is valid");
    let early = fence("early");
    let late = fence("late");
    let mut guard = FenceGuard::new(*early.epoch().scope(), 0);
    assert_eq!(guard.admit(early), Ok("early"));

    group.isolate(index);
    sleep(secs(3)).await;
    assert!(old_leadership.epoch().is_none() && old_leadership.fence("too late").is_none());

    let (other, new_leadership) = wait_for_leader(group).await;
    assert_eq!(
        guard.admit(new_leadership.fence("next").expect("the lease is valid")),
        Ok("next")
    );

    // Simulates a write that was in flight when the old leader was partitioned.
    assert!(guard.admit(late).is_err());

    // Proposes enough commands to compact the entries that the isolated replica needs.
    for number in 1..=100 {
        let result = group.log(other).propose(&Command::Add(1, 1)).await;
        assert_eq!(result, Ok(number));
    }

    let isolated = group.log(index);
    assert_eq!(isolated.read_local(|state| state.value(1)).await, Ok(0));

    group.heal();
    assert_eq!(isolated.read(|state| state.value(1)).await, Ok(100));
    assert_eq!(isolated.read_local(|state| state.value(1)).await, Ok(100));
}

async fn restarted_replica_recovers_its_state(group: &ReplicaGroup<'_, Registers>) {
    for index in 0..3 {
        group.restart(index).await;
        let other = group.log((index + 1) % 3);

        // The read waits until a running replica is the leader.
        assert_eq!(other.read(|state| state.value(1)).await, Ok(100));
        let result = other.propose(&Command::Add(3, 1)).await;
        assert_eq!(result, Ok(index as u64 + 1));

        let observed = group
            .log(index)
            .read(|state| (state.value(1), state.value(3)))
            .await;
        assert_eq!(observed, Ok((100, index as u64 + 1)));
    }
}

async fn membership_change_removes_omitted_replicas(group: &ReplicaGroup<'_, Registers>) {
    let (index, _) = wait_for_leader(group).await;
    let misspelled = "an".parse().expect("valid name");
    let misspelled = BTreeMap::from([
        (group.name(index), MemberKind::Voter),
        (misspelled, MemberKind::Voter),
    ]);
    let result = group.log(index).change_membership(misspelled).await;
    assert_eq!(
        result,
        Err(ProposeError::MembershipChange(
            "an is not a member of the log".to_owned()
        ))
    );

    let single_voter = BTreeMap::from([(group.name(index), MemberKind::Voter)]);
    assert_eq!(
        group.log(index).change_membership(single_voter).await,
        Ok(())
    );

    group.isolate(index);
    assert_eq!(group.log(index).propose(&Command::Add(2, 5)).await, Ok(5));
}

/// Checks that only one node at a time runs the leader task, even though each leader is partitioned
/// in turn.
async fn check_single_leader(group: &ReplicaGroup<'_, Registers>) {
    // The epoch of each iteration of the task, in global time order.
    let epoch_log: RefCell<Vec<u64>> = RefCell::default();
    let work = async |index| {
        let log = group.log(index);
        let work = log.while_leading(async |leadership| {
            while let Some(epoch) = leadership.epoch() {
                epoch_log.borrow_mut().push(epoch.number());
                sleep(Duration::from_millis(50)).await;
            }
        });
        work.await;
    };

    let run = join(join_all([0, 1, 2].map(work)), isolate_leaders(group));
    let _ = timeout(secs(41), run).await;
    assert_epochs_do_not_overlap(&epoch_log.into_inner());
}

/// Partitions the current leader for 5 s, four times in 40 s.
async fn isolate_leaders<A: StateMachine>(group: &ReplicaGroup<'_, A>) {
    for _ in 0..4 {
        let (leader, _) = wait_for_leader(group).await;
        group.isolate(leader);
        sleep(secs(5)).await;
        group.heal();
        sleep(secs(5)).await;
    }
}

fn assert_epochs_do_not_overlap(epoch_log: &[u64]) {
    assert!(epoch_log.is_sorted(), "epochs overlap: {epoch_log:?}");

    let mut epochs = epoch_log.to_vec();
    epochs.dedup();
    let count = epoch_log.len();
    assert!(
        epochs.len() >= 5 && count > 400,
        "{epochs:?}, {count} samples"
    );
}

/// A singleton actor that records its leadership epoch every 50 ms.
struct EpochRecorder(Leadership, Arc<Mutex<Vec<u64>>>);

#[actor(remote = "test/epoch-recorder@1")]
impl EpochRecorder {
    #[started]
    fn start_ticking(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let interval = Duration::from_millis(50);
        Ok(ctx.set_interval("tick", interval, || EpochRecorderMsg::Tick)?)
    }

    #[message]
    fn tick(&mut self) {
        let epoch = self.0.epoch().map(|epoch| epoch.number());
        self.1.lock().extend(epoch);
    }
}

/// Checks that at most one instance of a singleton runs, and that it fails over quickly.
async fn check_singleton(group: &ReplicaGroup<'_, Registers>) {
    let epoch_log = Arc::new(Mutex::new(Vec::new()));
    for (index, name) in NODES.into_iter().enumerate() {
        let epoch_log = Arc::clone(&epoch_log);
        let factory = move |leadership| EpochRecorder(leadership, Arc::clone(&epoch_log));
        let election = group.log(index).election();
        let node = group.1.node(name);
        let singleton = election.singleton(&node, "recorder", factory).await;
        singleton.expect("the name is free");
    }

    isolate_leaders(group).await;
    assert_epochs_do_not_overlap(&epoch_log.lock());
}

/// Checks that a write through one `KvActor` is applied once and is visible through another.
async fn check_kv_actors(group: &ReplicaGroup<'_, Sessions<KeyValue>>) {
    let start = async |index| {
        let system = group.system(index);
        let log = group.log(index);
        let store = system.spawn(format!("store-{index}"), move || KvActor::new(log.clone()));
        store.await.expect("the actor starts")
    };

    let first_store = start(0).await;
    let second_store = start(1).await;
    let registered = first_store
        .propose(SessionRequest::Open)
        .await
        .expect("the actor replies");
    let Ok(SessionResponse::Opened(client)) = registered else {
        panic!("{registered:?}")
    };

    for seq in 1..20 {
        let command = KvCommand::Put("price".to_owned(), vec![seq]);
        let request = SessionRequest::Command {
            client,
            seq: seq.into(),
            command,
        };

        // Sends the request to a second replica too, as a client would after a lost response.
        let first = first_store
            .propose(request.clone())
            .await
            .expect("the actor replies");
        let duplicate = second_store
            .propose(request)
            .await
            .expect("the actor replies");
        assert!(
            matches!(first, Ok(SessionResponse::Applied(Ok(_)))),
            "{first:?}"
        );
        assert_eq!(first, duplicate);

        let entry = second_store
            .get("price".to_owned())
            .await
            .expect("the actor replies");
        let entry = entry.expect("the read succeeds").expect("the key exists");
        assert_eq!(entry.value, [seq]);
        assert_eq!(entry.version, u64::from(seq));
    }

    let keys = second_store
        .list("pri".to_owned())
        .await
        .expect("the actor replies");
    assert_eq!(keys, Ok(vec!["price".to_owned()]));
}

/// Checks that a lock has one holder at a time and that its epochs increase.
async fn check_locks(group: &ReplicaGroup<'_, Locks>) {
    let epoch_log: RefCell<Vec<u64>> = RefCell::default();
    let client = async |index| {
        let log = group.log(index);
        for _ in 0..3 {
            let lease = lock::with_lock(&log, "report", secs(4), async |lease| {
                for _ in 0..5 {
                    let fenced = lease.fence(()).expect("the lock is held");
                    epoch_log.borrow_mut().push(fenced.epoch().number());
                    sleep(Duration::from_millis(50)).await;
                }
                lease
            });

            let lease = lease
                .await
                .expect("the lock is held until the closure returns");
            assert!(lease.fence(()).is_none(), "the lock should be released");
        }
    };

    join_all([0, 1, 2].map(client)).await;
    let epoch_log = epoch_log.into_inner();
    assert!(epoch_log.is_sorted(), "lock holders overlap: {epoch_log:?}");
    assert_eq!(epoch_log.len(), 3 * 3 * 5);
}

/// Checks that a session reads its writes on other replicas, even if they lag or have restarted.
async fn check_session_tokens(group: &ReplicaGroup<'_, Tracked<Latest>>) {
    let open = |index: usize| {
        let log = LogSet::new(&group.system(index % 3)).add("a", group.log(index % 3));
        log.expect("the name is valid")
    };
    let (leader, _) = wait_for_leader(group).await;
    let mut token = SessionToken::default();

    // Enough commands for a snapshot, and a few after it.
    for index in 0..25 {
        let value = index as u64;
        assert_eq!(open(index).propose(&mut token, value).await, Ok(()));
        let level = [Causal, Sequential, Linearizable][index / 3 % 3];
        let observed = read(&open(index + 1), level, &mut token).await;
        assert_eq!(observed, Ok(Some(value)));
    }

    let follower = open(leader + 1);
    let limit = Duration::from_millis(100);
    assert_eq!(read(&follower, Causal, &mut token).await, Ok(Some(24)));

    group.isolate((leader + 1) % 3);
    assert_eq!(open(leader).propose(&mut token, 25).await, Ok(()));
    assert_eq!(read(&follower, Eventual, &mut token).await, Ok(Some(24)));

    let observed = read(&follower.with_timeout(limit), Causal, &mut token).await;
    assert_eq!(observed, Err(ConsistencyError::Timeout(limit)));

    // The leader restarts from its snapshot, and gets a read before it has committed anything.
    group.isolate((leader + 2) % 3);
    group.restart(leader).await;
    sleep(limit / 2).await;
    group.heal();

    for index in leader..leader + 3 {
        let mut observed = read(&open(index), Causal, &mut token).await;
        if let Err(ConsistencyError::Timeout(_) | ConsistencyError::Log(_)) = observed {
            sleep(secs(10)).await;
            observed = read(&open(index), Causal, &mut token).await;
        }
        assert_eq!(observed, Ok(Some(25)));
    }
}

/// A state machine with a command that can be encoded but not decoded.
#[derive(Debug, Default, Serialize, Deserialize)]
struct WriteOnly;

#[derive(Debug, Serialize, Deserialize)]
enum UndecodableCommand {
    #[serde(rename(serialize = "NAME"))]
    Name(String),
    Readable(String),
}

impl StateMachine for WriteOnly {
    type Command = UndecodableCommand;
    type Response = ();

    fn apply(&mut self, _: UndecodableCommand) {}
}

/// Checks that undecodable and oversized commands are rejected. Once in the log, they would halt
/// every replica, even after a restart.
async fn check_invalid_commands_are_rejected(group: &ReplicaGroup<'_, WriteOnly>) {
    for log in (0..3).map(|index| group.log(index)) {
        let short = log.propose(&UndecodableCommand::Name("a".to_owned())).await;
        let long = log
            .propose(&UndecodableCommand::Readable("a".repeat(5 << 20)))
            .await;
        assert!(
            matches!(short, Err(ProposeError::InvalidCommand(_))),
            "{short:?}"
        );
        assert!(
            matches!(long, Err(ProposeError::TooLarge { .. })),
            "{long:?}"
        );

        log.read(|_| ()).await.expect("the log is still available");
    }
}
