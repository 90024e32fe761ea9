//! [`Streams`]: which streams are open, and what is under way in them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use crate::node::NodeId;

/// Tells a stream from those before it, whose messages may still be planned.
pub(crate) type StreamId = NonZeroU64;

/// The stream between two nodes, at most one.
#[derive(Debug, Clone)]
struct Stream {
    id: StreamId,
    is_open: bool,
    /// When the last message arrives that was sent, from the lower node and from the higher one.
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

    /// Begins a new one, unless one is on its way already.
    pub(crate) fn start_connect(&mut self, from: NodeId, to: NodeId) -> Option<StreamId> {
        let pair = pair(from, to);
        if self
            .streams
            .get(&pair)
            .is_some_and(|stream| !stream.is_open)
        {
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

    /// It is open now, unless it was given up meanwhile.
    pub(crate) fn mark_open(&mut self, a: NodeId, b: NodeId, id: StreamId) -> bool {
        let stream = self.streams.get_mut(&pair(a, b));
        stream.is_some_and(|stream| {
            stream.is_open |= stream.id == id;
            stream.id == id
        })
    }

    /// Ends one. True if it was open.
    pub(crate) fn remove(&mut self, a: NodeId, b: NodeId) -> bool {
        self.streams
            .remove(&pair(a, b))
            .is_some_and(|stream| stream.is_open)
    }

    /// With whom a node has a stream, or begins one.
    pub(crate) fn peers(&self, node: NodeId) -> Vec<NodeId> {
        let peer = |(a, b): &(NodeId, NodeId)| match (*a == node, *b == node) {
            (true, _) => Some(*b),
            (_, true) => Some(*a),
            _ => None,
        };
        self.streams.keys().filter_map(peer).collect()
    }

    /// The open stream over which `from` sends to `to`, and when it is free.
    pub(crate) fn outbound(
        &mut self,
        from: NodeId,
        to: NodeId,
    ) -> Option<(StreamId, &mut Duration)> {
        let stream = self.streams.get_mut(&pair(from, to))?;
        let direction = usize::from(from > to);
        stream
            .is_open
            .then(|| (stream.id, &mut stream.last_arrival[direction]))
    }

    /// Whether this is the stream that is open.
    pub(crate) fn is_current(&self, a: NodeId, b: NodeId, id: StreamId) -> bool {
        let stream = self.streams.get(&pair(a, b));
        stream.is_some_and(|stream| stream.is_open && stream.id == id)
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}
