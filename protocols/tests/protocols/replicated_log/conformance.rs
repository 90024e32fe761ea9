//! What each engine of a log has to do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::FenceGuard;
use greenroom_protocols::lock::{self, Locks};
use greenroom_protocols::replicated_log::{
    KeyValue, KvActor, KvActorCalls as _, KvCommand, Leadership, MemberKind, ProposeError,
    ReplicatedLog, SessionRequest, SessionResponse, Sessions, StateMachine,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::support::{Command, NODES, Registers, TestReplicas};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Three replicas of a log, whichever engine keeps it. They cut it every 20 commands or so.
pub(crate) trait ReplicaGroup<A: StateMachine> {
    fn name(&self, index: usize) -> NodeName;

    fn log(&self, index: usize) -> ReplicatedLog<A>;

    /// Where actors of that node are.
    fn system(&self, index: usize) -> System;

    /// Ends a node at once, and starts it again with what it had stored.
    fn restart(&self, index: usize) -> impl Future<Output = ()>;

    /// Parts a node from the others.
    fn isolate(&self, index: usize);

    fn heal(&self);
}

impl<A: StateMachine> ReplicaGroup<A> for (&TestCluster, TestReplicas<A>) {
    fn name(&self, index: usize) -> NodeName {
        NODES[index].parse().expect("a name")
    }

    fn log(&self, index: usize) -> ReplicatedLog<A> {
        self.1.log(NODES[index])
    }

    fn system(&self, index: usize) -> System {
        self.1.system(NODES[index])
    }

    async fn restart(&self, index: usize) {
        self.0.restart(NODES[index]).await;
    }

    fn isolate(&self, index: usize) {
        let others = NODES.into_iter().filter(|other| *other != NODES[index]);
        others.for_each(|other| self.0.partition(NODES[index], other));
    }

    fn heal(&self) {
        self.0.heal_all();
    }
}

/// What keeps logs.
pub(crate) trait Backend {
    /// Three new replicas.
    async fn start<A: StateMachine>(cluster: &TestCluster) -> impl ReplicaGroup<A>;
}

struct EmbeddedBackend;

impl Backend for EmbeddedBackend {
    async fn start<A: StateMachine>(cluster: &TestCluster) -> impl ReplicaGroup<A> {
        (cluster, TestReplicas::start(cluster).await)
    }
}

#[test]
fn embedded_raft_passes_conformance_suite() {
    run_conformance_suite::<EmbeddedBackend>();
}

/// The suite.
pub(crate) fn run_conformance_suite<E: Backend>() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            check_replication(&E::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_single_leader(&E::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_locks(&E::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_singleton(&E::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_kv_actors(&E::start(cluster).await).await
        });
        run_cluster(seed, async |cluster| {
            check_invalid_commands_are_rejected(&E::start(cluster).await).await
        });
    });
}

/// Who leads, as it says itself. Whoever did before may not know yet that it does no more, but
/// nobody else can lead then.
async fn wait_for_leader<A: StateMachine>(group: &impl ReplicaGroup<A>) -> (usize, Leadership) {
    loop {
        let leadership_of = |index| Some((index, group.log(index).leadership()?));
        if let Some(leader) = (0..3).find_map(leadership_of) {
            return leader;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn check_replication(group: &impl ReplicaGroup<Registers>) {
    commands_apply_once_and_are_visible_on_all_replicas(group).await;
    isolated_leader_is_fenced_and_catches_up(group).await;
    restarted_replica_recovers_its_state(group).await;
    membership_change_removes_omitted_replicas(group).await;
}

async fn commands_apply_once_and_are_visible_on_all_replicas(group: &impl ReplicaGroup<Registers>) {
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

async fn isolated_leader_is_fenced_and_catches_up(group: &impl ReplicaGroup<Registers>) {
    let (index, old_leadership) = wait_for_leader(group).await;
    let fence = |value| old_leadership.fence(value).expect("it leads");
    let (early, late) = (fence("early"), fence("late"));
    let mut guard = FenceGuard::new(*early.epoch().scope(), 0);
    assert_eq!(guard.admit(early), Ok("early"));
    group.isolate(index);
    sleep(secs(3)).await;
    assert!(old_leadership.epoch().is_none() && old_leadership.fence("too late").is_none());
    let (other, new_leadership) = wait_for_leader(group).await;
    assert_eq!(
        guard.admit(new_leadership.fence("next").expect("it leads")),
        Ok("next")
    );
    // It was on its way when its sender was parted from the others.
    assert!(guard.admit(late).is_err());

    // The log that it would need is cut by then.
    for number in 1..=100 {
        let result = group.log(other).propose(&Command::Add(1, 1)).await;
        assert_eq!(result, Ok(number));
    }
    group.heal();
    assert_eq!(group.log(index).read(|state| state.value(1)).await, Ok(100));
}

async fn restarted_replica_recovers_its_state(group: &impl ReplicaGroup<Registers>) {
    for index in 0..3 {
        group.restart(index).await;
        let other = group.log((index + 1) % 3);
        // Once somebody leads who is there still.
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

async fn membership_change_removes_omitted_replicas(group: &impl ReplicaGroup<Registers>) {
    let (index, _) = wait_for_leader(group).await;
    let misspelled = "an".parse().expect("a name");
    let misspelled = BTreeMap::from([
        (group.name(index), MemberKind::Voter),
        (misspelled, MemberKind::Voter),
    ]);
    let result = group.log(index).change_membership(misspelled).await;
    assert_eq!(
        result,
        Err(ProposeError::MembershipChange(
            "an does not take part".to_owned()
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

/// One node at a time does what the leader does, although each leader is parted from the others.
async fn check_single_leader(group: &impl ReplicaGroup<Registers>) {
    // By whom, in their order in true time.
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

/// Parts each leader from the others for a while, four times in 40 s.
pub(crate) async fn isolate_leaders<A: StateMachine>(group: &impl ReplicaGroup<A>) {
    for _ in 0..4 {
        let (leader, _) = wait_for_leader(group).await;
        group.isolate(leader);
        sleep(secs(5)).await;
        group.heal();
        sleep(secs(5)).await;
    }
}

pub(crate) fn assert_epochs_do_not_overlap(epoch_log: &[u64]) {
    assert!(epoch_log.is_sorted(), "two led at a time: {epoch_log:?}");
    let mut epochs = epoch_log.to_vec();
    epochs.dedup();
    let count = epoch_log.len();
    assert!(epochs.len() >= 5 && count > 400, "{epochs:?} in {count}");
}

/// Notes in which epoch it is there.
struct EpochRecorder(Leadership, Arc<Mutex<Vec<u64>>>);

impl Actor for EpochRecorder {
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Ok(ctx.set_interval("turn", Duration::from_millis(50), || ())?)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        let epoch = self.0.epoch().map(|epoch| epoch.number());
        self.1.lock().extend(epoch);
        Ok(())
    }
}

/// It is there once, and soon somewhere else.
async fn check_singleton(group: &impl ReplicaGroup<Registers>) {
    let epoch_log = Arc::new(Mutex::new(Vec::new()));
    let host = async |index| {
        let epoch_log = Arc::clone(&epoch_log);
        let factory = move |leadership| EpochRecorder(leadership, Arc::clone(&epoch_log));
        let name = format!("only-{index}");
        group
            .log(index)
            .singleton(&group.system(index), &name, factory)
            .await
    };
    let run = join(join_all([0, 1, 2].map(host)), isolate_leaders(group));
    let _ = timeout(secs(41), run).await;
    assert_epochs_do_not_overlap(&epoch_log.lock());

    // One that ends is followed by another one.
    let (index, _) = wait_for_leader(group).await;
    let stop = async {
        for _ in 0..2 {
            sleep(secs(2)).await;
            let singleton = group.system(index).lookup::<()>(&format!("only-{index}"));
            singleton.expect("it is there").stop();
        }
    };
    sleep(secs(1)).await;
    let _ = timeout(secs(5), join(host(index), stop)).await;
}

/// What one store has changed once all others show.
async fn check_kv_actors(group: &impl ReplicaGroup<Sessions<KeyValue>>) {
    let start = async |index| {
        let (system, log) = (group.system(index), group.log(index));
        let store = system.spawn(format!("store-{index}"), move || KvActor::new(log.clone()));
        store.await.expect("it starts")
    };
    let (first_store, second_store) = (start(0).await, start(1).await);
    let registered = first_store
        .propose(SessionRequest::RegisterClient)
        .await
        .expect("it answers");
    let Ok(SessionResponse::Registered(client)) = registered else {
        panic!("{registered:?}")
    };
    for seq in 1..20 {
        let command = KvCommand::Put("price".to_owned(), vec![seq]);
        let request = SessionRequest::Command {
            client,
            seq: seq.into(),
            command,
        };
        // It is sent again to somebody else, since the answer was lost.
        let first = first_store
            .propose(request.clone())
            .await
            .expect("it answers");
        let duplicate = second_store.propose(request).await.expect("it answers");
        assert!(
            matches!(first, Ok(SessionResponse::Applied(Ok(_)))),
            "{first:?}"
        );
        assert_eq!(first, duplicate);
        let entry = second_store
            .get("price".to_owned())
            .await
            .expect("it answers");
        let entry = entry.expect("it is led").expect("it was put there");
        assert_eq!(entry.value, [seq]);
        assert_eq!(entry.version, u64::from(seq));
    }
    let keys = second_store
        .list("pri".to_owned())
        .await
        .expect("it answers");
    assert_eq!(keys, Ok(vec!["price".to_owned()]));
}

/// A lock has one holder at a time, and its epochs rise; each of its commands is one of a session.
async fn check_locks(group: &impl ReplicaGroup<Sessions<Locks>>) {
    let epoch_log: RefCell<Vec<u64>> = RefCell::default();
    let client = async |index| {
        let log = group.log(index);
        for _ in 0..3 {
            let lease = lock::with_lock(&log, "report", secs(4), async |lease| {
                for _ in 0..5 {
                    let fenced = lease.fence(()).expect("nobody else has it");
                    epoch_log.borrow_mut().push(fenced.epoch().number());
                    sleep(Duration::from_millis(50)).await;
                }
                lease
            });
            let lease = lease.await.expect("it is held to the end");
            assert!(lease.fence(()).is_none(), "it was given back");
        }
    };
    join_all([0, 1, 2].map(client)).await;
    let epoch_log = epoch_log.into_inner();
    assert!(
        epoch_log.is_sorted(),
        "two held it at a time: {epoch_log:?}"
    );
    assert_eq!(epoch_log.len(), 3 * 3 * 5);
}

/// One of its commands can be written, and not be read again.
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

/// In the log they would end each replica, also after each restart.
async fn check_invalid_commands_are_rejected(group: &impl ReplicaGroup<WriteOnly>) {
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
        log.read(|_| ()).await.expect("it goes on");
    }
}
