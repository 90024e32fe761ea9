//! [`Streams`]: the state of the stream connections between nodes.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use crate::node::NodeId;

/// Distinguishes a stream from earlier ones between the same nodes, whose messages may still be in
/// the event queue.
pub(crate) type StreamId = NonZeroU64;

/// A stream between two nodes. Each pair has at most one.
#[derive(Debug, Clone)]
struct Stream {
    id: StreamId,
    is_open: bool,
    /// Arrival time of the last message in each direction: from the lower node ID, then from the
    /// higher.
    last_arrival: [Duration; 2],
}

#[derive(Debug, Clone)]
pub(crate) struct Streams {
    streams: BTreeMap<(NodeId, NodeId), Stream>,
    next_id: StreamId,
}

impl Streams {
    pub(crate) const fn new() -> Self {
        Self {
            streams: BTreeMap::new(),
            next_id: StreamId::MIN,
        }
    }

    /// Starts connecting a new stream. Returns `None` if a connection attempt is already in
    /// progress.
    pub(crate) fn start_connect(&mut self, from: NodeId, to: NodeId) -> Option<StreamId> {
        let pair = pair(from, to);
        let is_connecting = self
            .streams
            .get(&pair)
            .is_some_and(|stream| !stream.is_open);
        if is_connecting {
            return None;
        }

        let id = self.next_id;
        self.next_id = id.saturating_add(1);

        let stream = Stream {
            id,
            is_open: false,
            last_arrival: [Duration::ZERO; 2],
        };
        self.streams.insert(pair, stream);

        Some(id)
    }

    /// Marks stream `id` as open. Returns `false` if it was removed or replaced in the meantime.
    pub(crate) fn mark_open(&mut self, a: NodeId, b: NodeId, id: StreamId) -> bool {
        match self.streams.get_mut(&pair(a, b)) {
            Some(stream) if stream.id == id => {
                stream.is_open = true;
                true
            }
            _ => false,
        }
    }

    /// Removes the stream between `a` and `b`. Returns whether it was open.
    pub(crate) fn remove(&mut self, a: NodeId, b: NodeId) -> bool {
        self.streams
            .remove(&pair(a, b))
            .is_some_and(|stream| stream.is_open)
    }

    /// Returns the peers with which `node` has an open or connecting stream.
    pub(crate) fn peers(&self, node: NodeId) -> Vec<NodeId> {
        let peer = |&(a, b): &(NodeId, NodeId)| {
            if a == node {
                Some(b)
            } else if b == node {
                Some(a)
            } else {
                None
            }
        };
        self.streams.keys().filter_map(peer).collect()
    }

    /// Returns the ID of the open stream from `from` to `to`, and the arrival time of the last
    /// message in that direction.
    pub(crate) fn outbound(
        &mut self,
        from: NodeId,
        to: NodeId,
    ) -> Option<(StreamId, &mut Duration)> {
        let stream = self.streams.get_mut(&pair(from, to))?;
        if !stream.is_open {
            return None;
        }

        let [from_lower, from_higher] = &mut stream.last_arrival;
        let last_arrival = if from > to { from_higher } else { from_lower };
        Some((stream.id, last_arrival))
    }

    /// Returns whether `id` is the currently open stream between `a` and `b`.
    pub(crate) fn is_current(&self, a: NodeId, b: NodeId, id: StreamId) -> bool {
        let stream = self.streams.get(&pair(a, b));
        stream.is_some_and(|stream| stream.is_open && stream.id == id)
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}
