//! [`Cluster`]: nodes that know each other, in the simulator.

use std::rc::Rc;
use std::time::Duration;

use greenroom_sim::{Fault, NodeId, World};

use crate::host::{Host, HostInput};
use crate::link::LinkKind;
use crate::systems::{Input, MembershipProtocol, Observation};

/// The time between two probes of a node, in both systems.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two rounds in which a node tells what is new, in both systems.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// What is not noticed by then never is.
pub(crate) const DETECTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Messages, and their bytes.
pub(crate) type Traffic = [f64; 2];

/// Nodes that know each other, as after a long time.
pub(crate) struct SimCluster<S: MembershipProtocol> {
    pub(crate) world: World<Host<S>>,
    pub(crate) size: u32,
    /// What the nodes have found out, and when.
    pub(crate) observations: Vec<(Duration, NodeId, Observation)>,
}

impl<S: MembershipProtocol> SimCluster<S> {
    /// So many nodes, which have begun at different times within a period.
    pub(crate) fn new(seed: u64, size: u32, kind: LinkKind, loss: f64) -> Self {
        let mut world: World<Host<S>> = World::new(seed, kind.link(loss));
        let members = Rc::new(S::member_list(size));
        for _ in 0..size {
            let members = Rc::clone(&members);
            world.add(move |boot| Host::new(S::new(&members, boot.node, kind, boot.seed), kind));
        }
        for node in (0..size).map(NodeId) {
            world.input(node, HostInput::Input(Input::Start));
            world.run(PROBE_INTERVAL / size);
        }
        let observations = Vec::new();
        Self {
            world,
            size,
            observations,
        }
    }

    /// Lets time go on.
    pub(crate) fn run(&mut self, duration: Duration) {
        self.world.run(duration);
        self.observations.extend(self.world.take_events());
    }

    /// Lets a member fail, and time go on until so many others take it for down. The seconds until
    /// each of them did, the first one first.
    pub(crate) fn fail_and_detect(
        &mut self,
        member: NodeId,
        fault: Fault,
        detectors: u32,
    ) -> Vec<f64> {
        let (started, before) = (self.world.now(), self.observations.len());
        self.world.inject(fault);
        loop {
            self.run(PROBE_INTERVAL);
            let is_detection = |observation: &Observation| {
                observation
                    .down_members()
                    .iter()
                    .any(|(node, _)| *node == member)
            };
            let detections = self.observations[before..]
                .iter()
                .filter(|(.., observation)| is_detection(observation));
            let times: Vec<f64> = detections
                .map(|(at, ..)| (*at - started).as_secs_f64())
                .collect();
            if times.len() >= detectors as usize || self.world.now() - started > DETECTION_TIMEOUT {
                return times;
            }
        }
    }

    /// Lets a node tell all others this number.
    pub(crate) fn broadcast(&mut self, node: NodeId, number: u32) {
        self.world
            .input(node, HostInput::Input(Input::Broadcast(number)));
    }

    /// Lets time go on, and tells what a node has sent in it, in the mean.
    pub(crate) fn measure_traffic(&mut self, duration: Duration) -> Traffic {
        let sent = |world: &World<Host<S>>| {
            let sent = world.nodes().map(|(_, host)| host.sent);
            sent.fold([0; 2], |sum, sent| [sum[0] + sent[0], sum[1] + sent[1]])
        };
        let before = sent(&self.world);
        self.run(duration);
        let after = sent(&self.world);
        [0, 1].map(|column| (after[column] - before[column]) as f64 / f64::from(self.size))
    }
}
