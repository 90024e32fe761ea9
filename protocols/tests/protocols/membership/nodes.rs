//! [`Members`]: the nodes of a test, and what each was told.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::SlowSubscriber;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::Cluster;
use greenroom_protocols::membership::{Event, Membership};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) const NODES: [&str; 5] = ["ann", "bea", "cal", "dot", "eve"];

/// Somebody to refer to.
#[derive(Debug, Default)]
pub(crate) struct Clerk;

#[actor(pub(crate), remote = "test/clerk@1")]
impl Clerk {
    #[message]
    fn greet(&mut self) {}
}

/// Writes down what its node is told.
struct Scribe(Arc<Mutex<Vec<Event>>>);

impl Actor for Scribe {
    type Msg = Event;

    async fn handle(&mut self, event: Event, _: &mut Context<Self>) -> ActorResult {
        self.0.lock().push(event);
        Ok(())
    }
}

/// What a test has of a node, in its last life.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) system: System,
    pub(crate) node: Node,
    pub(crate) membership: Membership,
    events: Arc<Mutex<Vec<Event>>>,
}

/// All members of a test's cluster, by name.
#[derive(Clone, Default)]
pub(crate) struct Members(Rc<RefCell<BTreeMap<&'static str, Member>>>);

impl Members {
    /// Starts all nodes, and waits until each knows the others.
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let members = Self::default();
        for name in NODES {
            members.add(cluster, name).await;
        }
        members.agree(&NODES, Duration::from_secs(10)).await;
        members
    }

    async fn add(&self, cluster: &Cluster, name: &'static str) {
        let members = self.clone();
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.lost_after(Duration::MAX).start(&system).await;
            let node = node.expect("a node starts");
            let clerk = system.spawn("clerk", Clerk::default).await;
            node.publish("clerk", &clerk.expect("an actor starts"));
            let membership = Membership::of(&node)
                .address(name)
                .seeds([NODES[0], NODES[1]]);
            let membership = membership.start(&system).await.expect("it begins");
            let events = Arc::default();
            let told = Arc::clone(&events);
            let scribe = system.spawn("scribe", move || Scribe(Arc::clone(&told)));
            let scribe = scribe.await.expect("an actor starts");
            membership.events().subscribe(&scribe, SlowSubscriber::Wait);
            let member = Member {
                system,
                node,
                membership,
                events,
            };
            members.0.borrow_mut().insert(name, member);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn of(&self, name: &str) -> Member {
        self.0.borrow()[name].clone()
    }

    /// Who is there to a node, with their lives.
    pub(crate) async fn view(&self, of: &str) -> BTreeSet<(String, u64)> {
        let members = self.of(of).membership.members().await;
        let members = members.expect("it is a member");
        let lives = members.iter().map(|it| &it.life);
        lives
            .map(|it| (it.name.to_string(), it.epoch.nonce()))
            .collect()
    }

    /// Waits until these all see each other in the same lives, and nobody else.
    pub(crate) async fn agree(&self, names: &[&str], most: Duration) {
        let begun = Instant::now();
        loop {
            let mut views = BTreeSet::new();
            for name in names {
                views.insert(self.view(name).await);
            }
            let is_all =
                |view: &BTreeSet<(String, u64)>| view.iter().map(|(name, _)| name).eq(names);
            if views.len() == 1 && views.iter().all(is_all) {
                return;
            }
            assert!(
                begun.elapsed() < most,
                "no agreement in {most:?}: {views:#?}"
            );
            sleep(Duration::from_millis(200)).await;
        }
    }
}

impl Member {
    /// The clerk of another node.
    pub(crate) async fn clerk(&self, at: &str) -> ActorRef<ClerkMsg> {
        let peer = self.node.connect(at).await.expect("it is there");
        peer.lookup("clerk").await.expect("each node has a clerk")
    }

    /// What was told since the last time.
    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.events.lock())
    }
}
