//! What becomes of a message.

use std::cmp::Ordering;
use std::time::Duration;

use super::machine::Event;
use super::machine::Gossip;
use super::member::{MemberId, MemberState};
use super::message::{Body, Message, PROTOCOL_VERSION, RejectReason};
use super::probe::Relay;

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn handle_message(&mut self, now: Duration, from: A, message: Message<A>) {
        if let Body::Refused(reason) = message.body {
            return self.emit(Event::Refused(from, reason));
        }
        if let Some(reason) = self.reject_reason(&message) {
            self.stats.refused_messages += 1;
            self.emit(Event::Refused(from.clone(), reason.clone()));
            return self.send_with_updates(from, Body::Refused(reason), Vec::new());
        }
        let sender = message.from;
        if sender == self.local_member().id {
            // One of its seeds is itself.
            return;
        }
        // If answers were answered, two who think ill of each other would go on for ever.
        let is_request = matches!(
            message.body,
            Body::Ping { .. } | Body::PingReq { .. } | Body::Sync(_)
        );
        if let Some(index) = self.table.find(&sender.name) {
            let entry = self.table.get(index);
            match (sender.cmp_generation(&entry.member.id), entry.state()) {
                (Ordering::Less, _) if !is_request => return,
                (Ordering::Less, _) => {
                    let newer_generation = vec![entry.identity_update()];
                    return self.send_with_updates(from, Body::Gossip, newer_generation);
                }
                (Ordering::Equal, MemberState::Left) if !is_request => return,
                // It is back, and has to begin another life.
                (Ordering::Equal, MemberState::Left) => {
                    let left = vec![entry.to_update()];
                    return self.send_with_updates(from, Body::Gossip, left);
                }
                (Ordering::Equal, MemberState::Down) => {
                    return self.handle_down_sender(now, from, &sender, &message.body);
                }
                (Ordering::Equal, _) => self.table.get_mut(index).phi_accrual.record_heartbeat(now),
                (Ordering::Greater, _) => {}
            }
        }
        // The newest comes first: who has just joined, and what it wants heard, in that order.
        for update in message.updates.into_iter().rev() {
            self.apply_update(now, update);
        }
        let index = self.table.find(&sender.name);
        let entry = index.map(|index| self.table.get(index));
        match entry.filter(|entry| entry.member.id == sender) {
            // It may tell who it is.
            None if !matches!(message.body, Body::Sync(_)) => self.start_sync(from.clone()),
            // It may contradict.
            Some(entry) if entry.state() == MemberState::Suspect && is_request => {
                let suspicion = vec![entry.to_update()];
                self.send_with_updates(from.clone(), Body::Gossip, suspicion);
            }
            _ => {}
        }
        self.handle_body(now, from, &sender, message.body);
    }

    fn reject_reason(&self, message: &Message<A>) -> Option<RejectReason> {
        if message.version != PROTOCOL_VERSION {
            return Some(RejectReason::VersionMismatch(PROTOCOL_VERSION));
        }
        if *message.cluster != *self.config.cluster_name {
            return Some(RejectReason::ClusterMismatch(
                self.config.cluster_name.clone(),
            ));
        }
        let is_full = self.is_full() && self.table.find(&message.from.name).is_none();
        is_full.then_some(RejectReason::ClusterFull(self.config.max_members as u32))
    }

    pub(super) fn is_full(&self) -> bool {
        self.table.active_count() >= self.config.max_members
    }

    fn handle_body(&mut self, now: Duration, from: A, sender: &MemberId, body: Body<A>) {
        match body {
            Body::Gossip | Body::Refused(_) => {}
            Body::Ping {
                seq: number,
                generation: epoch,
            } if epoch == self.local_member().id.generation => {
                self.send_ack(from, number);
            }
            Body::Ping { .. } => {
                let local_update = vec![self.table.local().to_update()];
                self.send_with_updates(from, Body::Gossip, local_update);
            }
            Body::Ack {
                seq: number,
                digest: sum,
            } => {
                if self.handle_ack(number)
                    && !self.broadcast_queue.has_member_updates()
                    && sum != self.table.digest()
                {
                    // One of the two has missed something.
                    self.start_sync(from);
                }
            }
            Body::PingReq {
                seq: number,
                address,
                generation: epoch,
            } => {
                let requester = from;
                self.handle_ping_req(
                    now,
                    Relay {
                        requester,
                        seq: number,
                    },
                    address,
                    epoch,
                );
            }
            Body::Nack(seq) => self.prober.handle_nack(seq),
            Body::Sync(ranges) => self.handle_sync(now, from, ranges),
            Body::DeclaredDown {
                generation: epoch, ..
            } if epoch == self.local_member().id.generation => {
                self.handle_declared_down(now, from, sender);
            }
            Body::DeclaredDown { .. } => {}
        }
    }
}
