//! [`TestMembers`]: the nodes of a test cluster and the membership events that each has received.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::SlowSubscriber;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::TestCluster;
use greenroom_protocols::membership::{Membership, MembershipEvent};
use greenroom_support::wait::Wait;
use parking_lot::Mutex;

pub(crate) const NODES: [&str; 5] = ["ann", "bea", "cal", "dot", "eve"];

/// An actor for other nodes to hold references to.
#[derive(Debug, Default)]
pub(crate) struct Greeter;

#[actor(pub(crate), remote = "test/greeter@1")]
impl Greeter {
    #[message]
    fn greet(&mut self) {}
}

/// An actor that records the membership events of its node.
struct EventRecorder(Arc<Mutex<Vec<MembershipEvent>>>);

impl Actor for EventRecorder {
    type Msg = MembershipEvent;

    async fn handle(&mut self, event: MembershipEvent, _: &mut Context<Self>) -> ActorResult {
        self.0.lock().push(event);
        Ok(())
    }
}

/// Handles to the latest generation of a node.
#[derive(Clone)]
pub(crate) struct TestMember {
    pub(crate) system: System,
    pub(crate) node: Node,
    pub(crate) membership: Membership,
    events: Arc<Mutex<Vec<MembershipEvent>>>,
}

/// All members of a test's cluster, by name.
#[derive(Clone, Default)]
pub(crate) struct TestMembers(Rc<RefCell<BTreeMap<&'static str, TestMember>>>);

impl TestMembers {
    /// Starts all nodes and waits until their membership views converge.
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
            let node = node.start(&system).await;
            let node = node.expect("the node starts");
            let greeter = system.spawn("greeter", Greeter::default).await;
            node.publish("greeter", &greeter.expect("the actor starts"));

            let membership = Membership::builder(&node)
                .advertise_address(name)
                .seeds([NODES[0], NODES[1]]);
            let membership = membership.start(&system).await.expect("membership starts");
            let events = Arc::default();
            let recorded = Arc::clone(&events);
            let recorder = system.spawn("events", move || EventRecorder(Arc::clone(&recorded)));
            let recorder = recorder.await.expect("the actor starts");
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

    /// Returns the name and generation number of each member that the node `name` sees.
    pub(crate) async fn view(&self, name: &str) -> BTreeSet<(String, u64)> {
        let members = self.get(name).membership.members().await;
        let members = members.expect("the node is a member");
        let ids = members.iter().map(|member| &member.id);
        ids.map(|id| (id.name.to_string(), id.generation.number()))
            .collect()
    }

    /// Waits until the nodes in `names` see exactly each other and agree on their generations.
    pub(crate) async fn wait_for_convergence(&self, names: &[&str], timeout: Duration) {
        let converge = async || {
            let mut views = BTreeSet::new();
            for name in names {
                views.insert(self.view(name).await);
            }

            let is_complete =
                |view: &BTreeSet<(String, u64)>| view.iter().map(|(name, _)| name).eq(names);
            match views.len() == 1 && views.iter().all(is_complete) {
                true => Ok(()),
                false => Err(views),
            }
        };

        let wait = Wait::up_to(timeout).every(Duration::from_millis(200));
        wait.until_ok(converge).await;
    }
}

impl TestMember {
    /// Looks up the greeter on the node `node_name`.
    pub(crate) async fn lookup_greeter(&self, node_name: &str) -> ActorRef<GreeterMsg> {
        let peer = self
            .node
            .connect(node_name)
            .await
            .expect("connect succeeds");
        peer.lookup("greeter")
            .await
            .expect("each node has a greeter")
    }

    /// Returns the events received since the previous call.
    pub(crate) fn take_events(&self) -> Vec<MembershipEvent> {
        std::mem::take(&mut self.events.lock())
    }
}
