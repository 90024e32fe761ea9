//! [`Arrivals`]: what has come over a connection, on its way to actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::fragment::Reassembler;
use crate::remote::association::Association;
use crate::remote::association::exports::AnyInboundQueue;
use crate::remote::flow_control::FlowControlError;
use crate::remote::wire::{ExportId, Header, MAX_ENTRY_HEADER_SIZE, Packet, measure_batch};

/// How often it looks at who has messages that are not handled: there can be many.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What has come over a connection, on its way to actors.
pub(in crate::remote) struct InboundDispatcher {
    association: Arc<Association>,
    reassembler: Reassembler,
    /// Who has messages that are to be moved on, in the order in which they came.
    ready: Vec<(ExportId, Arc<dyn AnyInboundQueue>)>,
    /// Who has others that the other side does not know to be handled.
    unreported: BTreeMap<ExportId, Arc<dyn AnyInboundQueue>>,
    /// When it was last told of those.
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

    /// Something has come; or says how the other side does not keep to the protocol.
    pub(in crate::remote) fn handle_packet(&mut self, packet: Packet) -> Result<(), &'static str> {
        if let Header::Fragment(destination) = packet.header {
            return Ok(self.reassembler.add_fragment(destination, &packet.body)?);
        }
        let packet = self.reassembler.reassemble(packet)?;
        match packet.header {
            Header::Messages {
                to,
                credit_state: place,
                queued_micros: waited,
            } => {
                if packet.body.len() as u64
                    > self.association.config.max_message_size() + MAX_ENTRY_HEADER_SIZE as u64
                {
                    return Err(FlowControlError.into());
                }
                let queue_time = Duration::from_micros(waited);
                let amount =
                    measure_batch(&packet.body).ok_or("a bundle of messages that is none")?;
                match self.queue_for(to) {
                    Some(queue) => queue.push(packet.body, amount, place, queue_time)?,
                    None => self.association.reject_batch(&packet.body),
                }
            }
            _ => self.association.handle_packet(&packet),
        }
        Ok(())
    }

    /// Who takes messages for an actor of this node.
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

    /// Moves what has landed into the mailboxes.
    pub(in crate::remote) fn flush(&mut self) {
        for (export_id, queue) in self.ready.drain(..) {
            Arc::clone(&queue).flush();
            self.unreported.entry(export_id).or_insert(queue);
        }
    }

    /// Tells the other side now and then what is handled.
    pub(in crate::remote) fn report_progress(&mut self, now: Duration) {
        if now >= self.last_report_at + PROGRESS_REPORT_INTERVAL {
            self.last_report_at = now;
            self.unreported.retain(|_, queue| !queue.report_progress());
            self.association.sweep_released_exports();
        }
    }

    /// The other node is another one from now on.
    pub(in crate::remote) fn reset(&mut self) {
        self.flush();
        self.reassembler.clear();
        self.unreported.clear();
    }
}
