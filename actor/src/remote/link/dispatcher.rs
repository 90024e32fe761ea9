//! [`InboundDispatcher`]: routes received packets to inbound queues and to the association.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::fragment::Reassembler;
use crate::remote::association::Association;
use crate::remote::association::exports::AnyInboundQueue;
use crate::remote::flow_control::FlowControlError;
use crate::remote::wire::{ExportId, Header, MAX_ENTRY_HEADER_SIZE, Packet, measure_batch};

/// The minimum interval between reports to the peer of how many of its messages were handled. A
/// report may have to scan many queues.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The receiving half of a link, which reassembles packets and routes them to their destination.
pub(in crate::remote) struct InboundDispatcher {
    association: Arc<Association>,
    reassembler: Reassembler,
    /// The actors' inbound queues whose newly received messages have yet to be moved to their
    /// mailboxes, in order of arrival.
    ready: Vec<(ExportId, Arc<dyn AnyInboundQueue>)>,
    /// The queues with messages that are not yet reported to the peer as handled.
    unreported: BTreeMap<ExportId, Arc<dyn AnyInboundQueue>>,
    /// The time at which the numbers of handled messages were last reported to the peer.
    last_report_at: Duration,
}

impl InboundDispatcher {
    pub(in crate::remote) fn new(association: &Arc<Association>) -> Self {
        Self {
            association: Arc::clone(association),
            reassembler: Reassembler::default(),
            ready: Vec::new(),
            unreported: BTreeMap::new(),
            last_report_at: Duration::ZERO,
        }
    }

    /// Handles a received packet. The error describes a protocol violation by the peer.
    pub(in crate::remote) fn handle_packet(&mut self, packet: Packet) -> Result<(), &'static str> {
        if let Header::Fragment(destination) = packet.header {
            self.reassembler.add_fragment(destination, &packet.body)?;
            return Ok(());
        }

        let packet = self.reassembler.reassemble(packet)?;
        match packet.header {
            Header::Messages {
                to,
                credit_state,
                queued_micros,
            } => {
                let max_size =
                    self.association.config.max_message_size() + MAX_ENTRY_HEADER_SIZE as u64;
                if packet.body.len() as u64 > max_size {
                    return Err(FlowControlError.into());
                }

                let queue_time = Duration::from_micros(queued_micros);
                let amount = measure_batch(&packet.body).ok_or("malformed message batch")?;
                match self.queue_for(to) {
                    Some(queue) => queue.push(packet.body, amount, credit_state, queue_time)?,
                    None => self.association.reject_batch(to, &packet.body),
                }
            }
            _ => self.association.handle_packet(&packet),
        }

        Ok(())
    }

    /// Returns the inbound queue of an export and schedules it for the next flush.
    fn queue_for(&mut self, export_id: ExportId) -> Option<&dyn AnyInboundQueue> {
        let is_last = self
            .ready
            .last()
            .is_some_and(|(last, _)| *last == export_id);
        if !is_last {
            let queue = self.association.exports.lock().queue(&export_id)?;
            self.ready.push((export_id, queue));
        }

        self.ready.last().map(|(_, queue)| &**queue)
    }

    /// Moves the received messages into their mailboxes.
    pub(in crate::remote) fn flush(&mut self) {
        for (export_id, queue) in self.ready.drain(..) {
            Arc::clone(&queue).flush();
            self.unreported.entry(export_id).or_insert(queue);
        }
    }

    /// Reports handled counts to the peer, at most once per [`PROGRESS_REPORT_INTERVAL`]. Also
    /// frees what is no longer in use.
    pub(in crate::remote) fn report_progress(&mut self, now: Duration) {
        if now >= self.last_report_at + PROGRESS_REPORT_INTERVAL {
            self.last_report_at = now;
            self.unreported.retain(|_, queue| !queue.report_progress());
            self.association.sweep_released_exports();
            self.reassembler.release_idle_buffers();
        }
    }

    /// Frees the pooled reassembly buffers.
    pub(in crate::remote) fn release_buffers(&mut self) {
        self.reassembler.release_buffers();
    }

    /// Flushes received messages and clears all other state after the peer is lost.
    pub(in crate::remote) fn reset(&mut self) {
        self.flush();
        self.reassembler.clear();
        self.unreported.clear();
    }
}
