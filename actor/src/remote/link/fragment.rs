//! [`Fragmenter`] and [`Reassembler`]: fragmentation of large bodies, so that they interleave with
//! other traffic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::flow_control::{FlowControlError, MAX_FRAGMENT_SIZE, MAX_MESSAGE_SIZE};
use crate::remote::wire::{Destination, Header, MAX_ENTRY_HEADER_SIZE, Packet};

/// The maximum number of fragmented bodies in transit at once; further ones wait. The receiver
/// enforces the same limit on incomplete bodies.
const MAX_INTERLEAVED_BODIES: usize = 16;

/// The initial capacity of a reassembly buffer, in bytes. A second fragment always follows the
/// first, which would otherwise be copied again.
const BUFFER_SIZE: usize = 2 * MAX_FRAGMENT_SIZE;

/// The maximum number of reassembly buffers that are kept for reuse. It covers one actor's flow
/// control window.
const MAX_POOLED_BUFFERS: usize = 20;

/// The large packets that are waiting to be sent in fragments, queued by destination.
#[derive(Default)]
pub(in crate::remote) struct Fragmenter {
    /// The packets waiting to be sent, by destination. Each queue starts with a packet that needs
    /// fragmenting; later packets wait behind it to stay in order.
    queues: BTreeMap<Destination, VecDeque<Packet>>,
    /// The deferred actions that wait until a destination's queue of packets is empty.
    barriers: BTreeMap<Destination, Vec<Arc<DropBarrier>>>,
    /// The order in which destinations take turns to send a fragment. Only the first
    /// [`MAX_INTERLEAVED_BODIES`] have started sending.
    round_robin: VecDeque<Destination>,
    queued_bytes: usize,
}

impl Fragmenter {
    /// Queues `packet` if it is large or must wait behind a large one. Otherwise returns it.
    pub(in crate::remote) fn enqueue_or_pass(&mut self, packet: Packet) -> Option<Packet> {
        let needs_fragmenting = packet.body.len() > MAX_FRAGMENT_SIZE;
        if !needs_fragmenting && self.round_robin.is_empty() {
            return Some(packet);
        }

        let Some(destination) = packet.destination().map(Destination::lane) else {
            return Some(packet);
        };

        if !needs_fragmenting && !self.queues.contains_key(&destination) {
            return Some(packet);
        }

        self.queued_bytes += packet.body.len();
        let queue = self.queues.entry(destination).or_default();
        if queue.is_empty() {
            self.round_robin.push_back(destination);
        }

        queue.push_back(packet);
        None
    }

    /// Returns the next packet to send: a fragment, or a packet whose remaining body fits a frame.
    pub(in crate::remote) fn pop(&mut self) -> Option<Packet> {
        let destination = self.round_robin.pop_front()?;
        let queue = self.queues.get_mut(&destination)?;
        let first = queue.front_mut()?;

        let next = if first.body.len() > MAX_FRAGMENT_SIZE {
            // Once a fragment is sent, the rest must follow, even after a reconnect.
            first.is_reliable = true;
            let fragment = first.body.split_to(MAX_FRAGMENT_SIZE);
            let header = Header::Fragment(first.destination()?);
            Some(Packet::new(header, fragment))
        } else {
            queue.pop_front()
        };

        if queue.is_empty() {
            self.queues.remove(&destination);
            self.barriers.remove(&destination);
        } else {
            // Stay among the destinations that have started, so that no more than the limit start.
            let position = self.round_robin.len().min(MAX_INTERLEAVED_BODIES - 1);
            self.round_robin.insert(position, destination);
        }

        self.queued_bytes -= next.as_ref().map_or(0, |next| next.body.len());
        next
    }

    /// Keeps clones of `barrier`, which delays its action, until every destination that now has
    /// packets waiting has none left.
    pub(in crate::remote) fn hold_barrier(&mut self, barrier: &Arc<DropBarrier>) {
        for destination in &self.round_robin {
            self.barriers
                .entry(*destination)
                .or_default()
                .push(Arc::clone(barrier));
        }
    }

    pub(in crate::remote) fn is_empty(&self) -> bool {
        self.round_robin.is_empty()
    }

    pub(in crate::remote) fn queued_bytes(&self) -> u64 {
        self.queued_bytes as u64
    }

    /// Removes and returns all queued packets.
    pub(in crate::remote) fn take_all(&mut self) -> impl Iterator<Item = Packet> + use<> {
        let Self { queues, .. } = std::mem::take(self);
        queues.into_values().flatten()
    }
}

/// Joins fragments into bodies.
#[derive(Default)]
pub(in crate::remote) struct Reassembler {
    /// The partially received bodies, by destination.
    partial: BTreeMap<Destination, BytesMut>,
    /// Completed bodies, whose buffers are reused once they are decoded. A window of bodies is
    /// freed at once, so `malloc` would return its pages to the kernel and fault them in again.
    pool: Vec<Bytes>,
    /// Whether a body was completed since the last call to `release_idle_buffers`.
    is_active: bool,
}

impl Reassembler {
    pub(in crate::remote) fn add_fragment(
        &mut self,
        destination: Destination,
        fragment: &[u8],
    ) -> Result<(), FlowControlError> {
        let is_new = !self.partial.contains_key(&destination);
        if is_new && self.partial.len() >= MAX_INTERLEAVED_BODIES {
            return Err(FlowControlError);
        }

        let new_body = || match fragment.len() {
            MAX_FRAGMENT_SIZE => take_buffer(&mut self.pool),
            // A peer must not be able to occupy a whole buffer with a few bytes.
            _ => BytesMut::new(),
        };

        let body = self.partial.entry(destination).or_insert_with(new_body);
        body.extend_from_slice(fragment);

        if body.len() as u64 > MAX_MESSAGE_SIZE + MAX_ENTRY_HEADER_SIZE as u64 {
            return Err(FlowControlError);
        }

        Ok(())
    }

    /// Prepends the fragments received for the packet's destination, if any, to its body.
    pub(in crate::remote) fn reassemble(
        &mut self,
        packet: Packet,
    ) -> Result<Packet, FlowControlError> {
        if self.partial.is_empty() {
            return Ok(packet);
        }

        let Some(destination) = packet
            .destination()
            .filter(|destination| self.partial.contains_key(destination))
        else {
            return Ok(packet);
        };

        self.add_fragment(destination, &packet.body)?;
        let buffer = self.partial.remove(&destination).unwrap_or_default();
        let is_reusable = buffer.capacity() == BUFFER_SIZE;
        let body = buffer.freeze();
        if is_reusable && self.pool.len() < MAX_POOLED_BUFFERS {
            self.pool.push(body.clone());
        }

        self.is_active = true;
        Ok(Packet::new(packet.header, body))
    }

    /// Empties the pool, unless a body was completed since the previous call.
    pub(in crate::remote) fn release_idle_buffers(&mut self) {
        let was_active = std::mem::take(&mut self.is_active);
        if !was_active {
            self.release_buffers();
        }
    }

    /// Empties the pool. Partial bodies remain, because they are completed after a reconnect.
    pub(in crate::remote) fn release_buffers(&mut self) {
        self.pool.clear();
    }

    pub(in crate::remote) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Returns an empty buffer, from `pool` if one there is no longer in use.
fn take_buffer(pool: &mut Vec<Bytes>) -> BytesMut {
    let Some(index) = pool.iter().rposition(Bytes::is_unique) else {
        return BytesMut::with_capacity(BUFFER_SIZE);
    };

    let mut buffer = BytesMut::from(pool.remove(index));
    buffer.clear();
    buffer
}

#[cfg(test)]
mod tests {
    use greenroom_support::effort;
    use proptest::prelude::*;

    use super::*;

    fn reply_packet(reply_id: u64, length: usize) -> Packet {
        let mut body = vec![0; length];
        // Mark the chunks, so that reordered fragments are detected.
        for (index, fragment) in body.chunks_mut(MAX_FRAGMENT_SIZE / 2).enumerate() {
            fragment[0] = reply_id as u8;
            fragment[fragment.len() / 2] = index as u8;
        }

        Packet::new(Header::Reply(reply_id % 40), body.into())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

        #[test]
        fn fragmented_packets_are_reassembled_in_order(
            lengths in prop::collection::vec((0..60_u64, 0..5 * MAX_FRAGMENT_SIZE), 1..40)
        ) {
            let mut fragmenter = Fragmenter::default();
            let mut reassembler = Reassembler::default();
            let mut arrived: BTreeMap<_, Vec<_>> = BTreeMap::new();
            let mut sent = arrived.clone();
            let mut arrive = |packet: Packet| {
                assert!(packet.body.len() <= MAX_FRAGMENT_SIZE);
                match packet.header {
                    Header::Fragment(destination) => reassembler
                        .add_fragment(destination, &packet.body)
                        .expect("within the limits"),
                    _ => {
                        let whole = reassembler.reassemble(packet).expect("within the limits");
                        arrived.entry(whole.destination()).or_default().push(whole.body);
                    }
                }
            };
            for (reply_id, length) in lengths {
                let packet = reply_packet(reply_id, length);
                sent.entry(packet.destination()).or_default().push(packet.body.clone());
                fragmenter.enqueue_or_pass(packet).into_iter().for_each(&mut arrive);
                fragmenter.pop().into_iter().for_each(&mut arrive);
            }
            while let Some(next) = fragmenter.pop() {
                arrive(next);
            }
            prop_assert_eq!(fragmenter.queued_bytes(), 0);
            prop_assert_eq!(arrived, sent);
        }
    }

    #[test]
    fn small_packet_is_interleaved_with_fragments_of_a_large_one() {
        let mut fragmenter = Fragmenter::default();
        assert_eq!(
            fragmenter.enqueue_or_pass(reply_packet(1, 3 * MAX_FRAGMENT_SIZE)),
            None
        );
        assert!(
            fragmenter
                .pop()
                .is_some_and(|fragment| fragment.body.len() == MAX_FRAGMENT_SIZE)
        );
        assert!(fragmenter.enqueue_or_pass(reply_packet(2, 10)).is_some());
        assert_eq!(
            fragmenter.enqueue_or_pass(reply_packet(1, 10)),
            None,
            "a small packet must wait behind a large one to the same destination"
        );
    }

    /// Reassembles a body of one full fragment and `tail` more bytes, all equal to `byte`.
    fn receive(reassembler: &mut Reassembler, byte: u8, tail: usize) -> Bytes {
        let added = reassembler.add_fragment(Destination::Reply(0), &vec![byte; MAX_FRAGMENT_SIZE]);
        added.expect("within the limits");
        let last = Packet::new(Header::Reply(0), vec![byte; tail].into());
        reassembler
            .reassemble(last)
            .expect("within the limits")
            .body
    }

    #[test]
    fn buffer_is_reused_without_its_contents_once_its_body_is_dropped() {
        let mut reassembler = Reassembler::default();
        let held = receive(&mut reassembler, 1, 100).slice(..10);

        for (byte, tail) in [(2, MAX_FRAGMENT_SIZE), (3, 100), (4, 1)] {
            let body = receive(&mut reassembler, byte, tail);
            assert!(body == vec![byte; MAX_FRAGMENT_SIZE + tail], "body {byte}");
            assert_eq!(reassembler.pool.len(), 2);
        }

        assert_eq!(held, vec![1_u8; 10]);
    }

    #[test]
    fn pool_is_bounded_and_released_when_idle() {
        let mut reassembler = Reassembler::default();
        receive(&mut reassembler, 0, MAX_FRAGMENT_SIZE + 1);
        assert!(reassembler.pool.is_empty(), "a grown buffer is not kept");

        let bodies = (0..=MAX_POOLED_BUFFERS).map(|_| receive(&mut reassembler, 0, 1));
        drop(bodies.collect::<Vec<_>>());
        reassembler.release_idle_buffers();
        assert_eq!(reassembler.pool.len(), MAX_POOLED_BUFFERS);

        let destination = Destination::Reply(1);
        reassembler.add_fragment(destination, &[7]).unwrap();
        assert!(reassembler.partial[&destination].capacity() < MAX_FRAGMENT_SIZE);

        reassembler.release_idle_buffers();
        assert!(reassembler.pool.is_empty());

        let last = Packet::new(Header::Reply(1), Bytes::from_static(&[8]));
        assert_eq!(reassembler.reassemble(last).unwrap().body, vec![7_u8, 8]);
    }

    #[test]
    fn reassembler_enforces_body_count_and_size_limits() {
        let mut reassembler = Reassembler::default();
        for reply_id in 0..MAX_INTERLEAVED_BODIES as u64 {
            assert_eq!(
                reassembler.add_fragment(Destination::Reply(reply_id), &[0]),
                Ok(())
            );
        }

        assert_eq!(
            reassembler.add_fragment(Destination::Reply(99), &[0]),
            Err(FlowControlError)
        );

        let mut reassembler = Reassembler::default();
        let max_fragments = MAX_MESSAGE_SIZE as usize / MAX_FRAGMENT_SIZE;
        let added = (0..=max_fragments)
            .map(|_| reassembler.add_fragment(Destination::Reply(0), &[0; MAX_FRAGMENT_SIZE]));
        assert_eq!(added.filter(Result::is_ok).count(), max_fragments);
    }
}
