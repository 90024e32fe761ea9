//! [`Members`]: the nodes of a test, and what each was told.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::SlowSubscriber;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::TestCluster;
use greenroom_protocols::membership::{Event, Membership};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) const NODES: [&str; 5] = ["ann", "bea", "cal", "dot", "eve"];

/// Somebody to refer to.
#[derive(Debug, Default)]
pub(crate) struct Greeter;

#[actor(pub(crate), remote = "test/clerk@1")]
impl Greeter {
    #[message]
    fn greet(&mut self) {}
}

/// Writes down what its node is told.
struct EventRecorder(Arc<Mutex<Vec<Event>>>);

impl Actor for EventRecorder {
    type Msg = Event;

    async fn handle(&mut self, event: Event, _: &mut Context<Self>) -> ActorResult {
        self.0.lock().push(event);
        Ok(())
    }
}

/// What a test has of a node, in its last life.
#[derive(Clone)]
pub(crate) struct TestMember {
    pub(crate) system: System,
    pub(crate) node: Node,
    pub(crate) membership: Membership,
    events: Arc<Mutex<Vec<Event>>>,
}

/// All members of a test's cluster, by name.
#[derive(Clone, Default)]
pub(crate) struct TestMembers(Rc<RefCell<BTreeMap<&'static str, TestMember>>>);

impl TestMembers {
    /// Starts all nodes, and waits until each knows the others.
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let members = Self::default();
        for name in NODES {
            members.add(cluster, name).await;
        }
        members
            .wait_for_convergence(&NODES, Duration::from_secs(10))
            .await;
        members
    }

    async fn add(&self, cluster: &TestCluster, name: &'static str) {
        let members = self.clone();
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.down_after(Duration::MAX).start(&system).await;
            let node = node.expect("a node starts");
            let greeter = system.spawn("clerk", Greeter::default).await;
            node.publish("clerk", &greeter.expect("an actor starts"));
            let membership = Membership::builder(&node)
                .advertise_address(name)
                .seeds([NODES[0], NODES[1]]);
            let membership = membership.start(&system).await.expect("it begins");
            let events = Arc::default();
            let recorded = Arc::clone(&events);
            let recorder = system.spawn("scribe", move || EventRecorder(Arc::clone(&recorded)));
            let recorder = recorder.await.expect("an actor starts");
            membership
                .events()
                .subscribe(&recorder, SlowSubscriber::Wait);
            let member = TestMember {
                system,
                node,
                membership,
                events,
            };
            members.0.borrow_mut().insert(name, member);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn get(&self, name: &str) -> TestMember {
        self.0.borrow()[name].clone()
    }

    /// Who is there to a node, with their lives.
    pub(crate) async fn view(&self, name: &str) -> BTreeSet<(String, u64)> {
        let members = self.get(name).membership.members().await;
        let members = members.expect("it is a member");
        let ids = members.iter().map(|member| &member.id);
        ids.map(|id| (id.name.to_string(), id.generation.nonce()))
            .collect()
    }

    /// Waits until these all see each other in the same lives, and nobody else.
    pub(crate) async fn wait_for_convergence(&self, names: &[&str], timeout: Duration) {
        let start_time = Instant::now();
        loop {
            let mut views = BTreeSet::new();
            for name in names {
                views.insert(self.view(name).await);
            }
            let is_complete =
                |view: &BTreeSet<(String, u64)>| view.iter().map(|(name, _)| name).eq(names);
            if views.len() == 1 && views.iter().all(is_complete) {
                return;
            }
            assert!(
                start_time.elapsed() < timeout,
                "no agreement in {timeout:?}: {views:#?}"
            );
            sleep(Duration::from_millis(200)).await;
        }
    }
}

impl TestMember {
    /// The clerk of another node.
    pub(crate) async fn lookup_greeter(&self, node_name: &str) -> ActorRef<GreeterMsg> {
        let peer = self.node.connect(node_name).await.expect("it is there");
        peer.lookup("clerk").await.expect("each node has a clerk")
    }

    /// What was told since the last time.
    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.events.lock())
    }
}
