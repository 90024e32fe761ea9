//! What each engine of a log has to do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::testkit::{Cluster, for_seeds, run_cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::FenceGuard;
use greenroom_protocols::lock::{self, Locks};
use greenroom_protocols::log::{
    Access, Answered, Application, Duty, KeyValue, Leadership, Log, Numbered, ProposeError,
    Sessions,
};
use greenroom_protocols::store::{Store, StoreCalls as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::members::{Command, Members, NODES, Registers};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Three replicas of a log, whichever engine keeps it. They cut it every 20 commands or so.
pub(crate) trait Three<A: Application> {
    fn name(&self, at: usize) -> NodeName;

    fn log(&self, at: usize) -> Log<A>;

    /// Where actors of that node are.
    fn system(&self, at: usize) -> System;

    /// Ends a node at once, and starts it again with what it had stored.
    fn restart(&self, at: usize) -> impl Future<Output = ()>;

    /// Parts a node from the others.
    fn part(&self, at: usize);

    fn heal(&self);
}

impl<A: Application> Three<A> for (&Cluster, Members<A>) {
    fn name(&self, at: usize) -> NodeName {
        NODES[at].parse().expect("a name")
    }

    fn log(&self, at: usize) -> Log<A> {
        self.1.of(NODES[at])
    }

    fn system(&self, at: usize) -> System {
        self.1.system(NODES[at])
    }

    async fn restart(&self, at: usize) {
        self.0.restart(NODES[at]).await;
    }

    fn part(&self, at: usize) {
        let others = NODES.into_iter().filter(|other| *other != NODES[at]);
        others.for_each(|other| self.0.partition(NODES[at], other));
    }

    fn heal(&self) {
        self.0.heal_all();
    }
}

/// What keeps logs.
pub(crate) trait Engine {
    /// Three new replicas.
    async fn start<A: Application>(cluster: &Cluster) -> impl Three<A>;
}

struct Embedded;

impl Engine for Embedded {
    async fn start<A: Application>(cluster: &Cluster) -> impl Three<A> {
        (cluster, Members::start(cluster).await)
    }
}

#[test]
fn the_embedded_raft_conforms() {
    conforms::<Embedded>();
}

/// The suite.
pub(crate) fn conforms<E: Engine>() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |it| keeps_a_log(&E::start(it).await).await);
        run_cluster(seed, async |it| has_one_leader(&E::start(it).await).await);
        run_cluster(seed, async |it| bears_locks(&E::start(it).await).await);
        run_cluster(seed, async |it| {
            has_one_singleton(&E::start(it).await).await
        });
        run_cluster(seed, async |it| serves_stores(&E::start(it).await).await);
        run_cluster(seed, async |it| {
            refuses_bad_commands(&E::start(it).await).await
        });
    });
}

/// Who leads, as it says itself. Whoever did before may not know yet that it does no more, but
/// nobody else can lead then.
async fn leader<A: Application>(three: &impl Three<A>) -> (usize, Leadership) {
    loop {
        let leads = |at| Some((at, three.log(at).leadership()?));
        if let Some(leader) = (0..3).find_map(leads) {
            return leader;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn keeps_a_log(three: &impl Three<Registers>) {
    commands_are_carried_out_once_and_seen_everywhere(three).await;
    who_was_parted_is_refused_and_catches_up(three).await;
    who_starts_again_has_what_there_was(three).await;
    who_is_not_named_goes(three).await;
}

async fn commands_are_carried_out_once_and_seen_everywhere(three: &impl Three<Registers>) {
    let mut sum = 0;
    for number in 1..=60 {
        sum += number;
        let at = number as usize;
        let done = three.log(at % 3).propose(&Command::Add(7, number)).await;
        assert_eq!(done, Ok(sum));
        let seen = three.log((at + 1) % 3).read(|it| it.value(7)).await;
        assert_eq!(seen, Ok(sum));
    }
}

async fn who_was_parted_is_refused_and_catches_up(three: &impl Three<Registers>) {
    let (at, first) = leader(three).await;
    let fence = |content| first.fence(content).expect("it leads");
    let (early, late) = (fence("early"), fence("late"));
    let mut guard = FenceGuard::new(*early.epoch().scope(), 0);
    assert_eq!(guard.admit(early), Ok("early"));
    three.part(at);
    sleep(secs(3)).await;
    assert!(first.epoch().is_none() && first.fence("too late").is_none());
    let (other, next) = leader(three).await;
    assert_eq!(
        guard.admit(next.fence("next").expect("it leads")),
        Ok("next")
    );
    // It was on its way when its sender was parted from the others.
    assert!(guard.admit(late).is_err());

    // The log that it would need is cut by then.
    for number in 1..=100 {
        let done = three.log(other).propose(&Command::Add(1, 1)).await;
        assert_eq!(done, Ok(number));
    }
    three.heal();
    assert_eq!(three.log(at).read(|it| it.value(1)).await, Ok(100));
}

async fn who_starts_again_has_what_there_was(three: &impl Three<Registers>) {
    for at in 0..3 {
        three.restart(at).await;
        let other = three.log((at + 1) % 3);
        // Once somebody leads who is there still.
        assert_eq!(other.read(|it| it.value(1)).await, Ok(100));
        let done = other.propose(&Command::Add(3, 1)).await;
        assert_eq!(done, Ok(at as u64 + 1));
        let seen = three.log(at).read(|it| (it.value(1), it.value(3))).await;
        assert_eq!(seen, Ok((100, at as u64 + 1)));
    }
}

async fn who_is_not_named_goes(three: &impl Three<Registers>) {
    let (at, _) = leader(three).await;
    let misspelt = "an".parse().expect("a name");
    let misspelt = BTreeMap::from([(three.name(at), Duty::Voter), (misspelt, Duty::Voter)]);
    let refused = three.log(at).change(misspelt).await;
    assert_eq!(
        refused,
        Err(ProposeError::Members("an does not take part".to_owned()))
    );
    let alone = BTreeMap::from([(three.name(at), Duty::Voter)]);
    assert_eq!(three.log(at).change(alone).await, Ok(()));
    three.part(at);
    assert_eq!(three.log(at).propose(&Command::Add(2, 5)).await, Ok(5));
}

/// One node at a time does what the leader does, although each leader is parted from the others.
async fn has_one_leader(three: &impl Three<Registers>) {
    // By whom, in their order in true time.
    let turns: RefCell<Vec<u64>> = RefCell::default();
    let work = async |at| {
        let log = three.log(at);
        let work = log.while_leading(async |leadership| {
            while let Some(epoch) = leadership.epoch() {
                turns.borrow_mut().push(epoch.number());
                sleep(Duration::from_millis(50)).await;
            }
        });
        work.await;
    };
    let all = join(join_all([0, 1, 2].map(work)), part_leaders(three));
    let _ = timeout(secs(41), all).await;
    were_taken_in_turn(&turns.into_inner());
}

/// Parts each leader from the others for a while, four times in 40 s.
pub(crate) async fn part_leaders<A: Application>(three: &impl Three<A>) {
    for _ in 0..4 {
        let (leader, _) = leader(three).await;
        three.part(leader);
        sleep(secs(5)).await;
        three.heal();
        sleep(secs(5)).await;
    }
}

pub(crate) fn were_taken_in_turn(turns: &[u64]) {
    assert!(turns.is_sorted(), "two led at a time: {turns:?}");
    let mut epochs = turns.to_vec();
    epochs.dedup();
    let count = turns.len();
    assert!(epochs.len() >= 5 && count > 400, "{epochs:?} in {count}");
}

/// Notes in which epoch it is there.
struct Only(Leadership, Arc<Mutex<Vec<u64>>>);

impl Actor for Only {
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
async fn has_one_singleton(three: &impl Three<Registers>) {
    let turns = Arc::new(Mutex::new(Vec::new()));
    let host = async |at| {
        let turns = Arc::clone(&turns);
        let make = move |leadership| Only(leadership, Arc::clone(&turns));
        let name = format!("only-{at}");
        three
            .log(at)
            .singleton(&three.system(at), &name, make)
            .await
    };
    let all = join(join_all([0, 1, 2].map(host)), part_leaders(three));
    let _ = timeout(secs(41), all).await;
    were_taken_in_turn(&turns.lock());

    // One that ends is followed by another one.
    let (at, _) = leader(three).await;
    let stop = async {
        for _ in 0..2 {
            sleep(secs(2)).await;
            let only = three.system(at).lookup::<()>(&format!("only-{at}"));
            only.expect("it is there").stop();
        }
    };
    sleep(secs(1)).await;
    let _ = timeout(secs(5), join(host(at), stop)).await;
}

/// What one store has changed once all others show.
async fn serves_stores(three: &impl Three<Sessions<KeyValue>>) {
    let start = async |at| {
        let (system, log) = (three.system(at), three.log(at));
        let store = system.spawn(format!("store-{at}"), move || Store::new(log.clone()));
        store.await.expect("it starts")
    };
    let (one, other) = (start(0).await, start(1).await);
    let begun = one.change(Numbered::Begin).await.expect("it answers");
    let Ok(Answered::Begun(client)) = begun else {
        panic!("{begun:?}")
    };
    for number in 1..20 {
        let command = Access::Put("price".to_owned(), vec![number]);
        let change = Numbered::Do {
            client,
            number: number.into(),
            command,
        };
        // It is sent again to somebody else, since the answer was lost.
        let first = one.change(change.clone()).await.expect("it answers");
        let again = other.change(change).await.expect("it answers");
        assert!(matches!(first, Ok(Answered::Done(Ok(_)))), "{first:?}");
        assert_eq!(first, again);
        let found = other.get("price".to_owned()).await.expect("it answers");
        let found = found.expect("it is led").expect("it was put there");
        assert_eq!(found.value, [number]);
        assert_eq!(found.version, u64::from(number));
    }
    let keys = other.list("pri".to_owned()).await.expect("it answers");
    assert_eq!(keys, Ok(vec!["price".to_owned()]));
}

/// A lock has one holder at a time, and its epochs rise; each of its commands is one of a session.
async fn bears_locks(three: &impl Three<Sessions<Locks>>) {
    let turns: RefCell<Vec<u64>> = RefCell::default();
    let client = async |at| {
        let log = three.log(at);
        for _ in 0..3 {
            let held = lock::hold(&log, "report", secs(4), async |held| {
                for _ in 0..5 {
                    let fenced = held.fence(()).expect("nobody else has it");
                    turns.borrow_mut().push(fenced.epoch().number());
                    sleep(Duration::from_millis(50)).await;
                }
                held
            });
            let held = held.await.expect("it is held to the end");
            assert!(held.fence(()).is_none(), "it was given back");
        }
    };
    join_all([0, 1, 2].map(client)).await;
    let turns = turns.into_inner();
    assert!(turns.is_sorted(), "two held it at a time: {turns:?}");
    assert_eq!(turns.len(), 3 * 3 * 5);
}

/// One of its commands can be written, and not be read again.
#[derive(Debug, Default, Serialize, Deserialize)]
struct WriteOnly;

#[derive(Debug, Serialize, Deserialize)]
enum Change {
    #[serde(rename(serialize = "NAME"))]
    Name(String),
    Readable(String),
}

impl Application for WriteOnly {
    type Command = Change;
    type Answer = ();

    fn apply(&mut self, _: Change) {}
}

/// In the log they would end each replica, also after each restart.
async fn refuses_bad_commands(three: &impl Three<WriteOnly>) {
    for log in (0..3).map(|at| three.log(at)) {
        let short = log.propose(&Change::Name("a".to_owned())).await;
        let long = log.propose(&Change::Readable("a".repeat(5 << 20))).await;
        assert!(
            matches!(short, Err(ProposeError::Unreadable(_))),
            "{short:?}"
        );
        assert!(
            matches!(long, Err(ProposeError::TooLarge { .. })),
            "{long:?}"
        );
        log.read(|_| ()).await.expect("it goes on");
    }
}
