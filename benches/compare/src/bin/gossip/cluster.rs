//! A simulated cluster in which every node knows all members.

use std::rc::Rc;
use std::time::Duration;

use ::greenroom::sim::{Fault, NodeId, World};

use crate::host::{Host, HostInput};
use crate::link::LinkKind;
use crate::systems::{Input, MembershipProtocol, Observation};

/// The interval between a node's probes, in both implementations.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between gossip rounds, in both implementations.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// Time after which a failure counts as never detected.
pub(crate) const DETECTION_TIMEOUT: Duration = Duration::from_secs(300);

/// A message count and a byte count.
pub(crate) type Traffic = [f64; 2];

/// A simulated cluster whose membership has already converged.
pub(crate) struct SimCluster<S: MembershipProtocol> {
    pub(crate) world: World<Host<S>>,
    pub(crate) size: u32,
    /// The observations so far, each with its time and the observing node.
    pub(crate) observations: Vec<(Duration, NodeId, Observation)>,
}

impl<S: MembershipProtocol> SimCluster<S> {
    /// Creates `size` nodes and staggers their starts over one probe interval.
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

    /// Advances simulated time by `duration` and collects the observations.
    pub(crate) fn run(&mut self, duration: Duration) {
        self.world.run(duration);
        self.observations.extend(self.world.take_events());
    }

    /// Injects `fault` and runs until `detectors` nodes have declared `member` down, or until
    /// `DETECTION_TIMEOUT`. Returns the detection times in seconds, in ascending order.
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

    /// Makes `node` broadcast `number` to all other members.
    pub(crate) fn broadcast(&mut self, node: NodeId, number: u32) {
        self.world
            .input(node, HostInput::Input(Input::Broadcast(number)));
    }

    /// Runs for `duration` and returns the mean traffic sent per node.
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
