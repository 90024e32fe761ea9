//! The adapter that runs a replica or a client as a simulator node.

use std::cell::RefCell;
use std::rc::Rc;

use greenroom_sim::{Boot, Effect, Node, NodeId, Received};

use super::adversary::{Adversary, Attack};
use super::checker::{Checker, HashChain};
use super::*;

type PeerOutput = Effect<Message, (), Vec<Record>>;

pub(super) struct Peer {
    pub(super) replica: Option<Replica<HashChain>>,
    client: Option<Client<u64>>,
    pub(super) adversary: Option<Adversary>,
    checker: Rc<RefCell<Checker>>,
    /// The index of the last write on the disk, which is a log of batches.
    disk_index: u64,
}

pub(super) enum PeerInput {
    Invoke(u64),
    Sim(Received<Message>),
}

/// The members of a simulated group.
#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) replicas: u16,
    pub(super) faulty: Vec<u16>,
    pub(super) attack: Attack,
}

impl Peer {
    pub(super) fn open(
        boot: Boot<Vec<Record>>,
        group: &Group,
        checker: &Rc<RefCell<Checker>>,
    ) -> Self {
        let auth = authenticator(boot.node.0 as u16, group.replicas);
        let Authenticator { id, config, crypto } = auth.clone();
        let is_faulty = group.faulty.contains(&id.0);
        let adversary = || Adversary::new(auth, group.attack, &group.faulty, boot.seed);
        let mut peer = Self {
            replica: None,
            client: None,
            adversary: is_faulty.then(adversary),
            checker: Rc::clone(checker),
            disk_index: boot.disk.last().map_or(0, |last| last.index),
        };

        let session = boot.boot_count.into();
        if id.0 < group.replicas {
            let service = HashChain::new((!is_faulty).then(|| Rc::clone(checker)));
            let records = boot.disk.into_iter().flat_map(|batch| batch.record);
            let replica = Replica::open(id, config, crypto, service, session, compact(records));
            peer.replica = Some(replica.expect("the configuration is valid"));
        } else {
            let client = Client::new(id, config, crypto, session);
            peer.client = Some(client.expect("the configuration is valid"));
        }

        peer
    }

    fn poll_client(&mut self) -> Option<PeerOutput> {
        loop {
            match self.client.as_mut()?.poll_output()? {
                ClientOutput::Send(to, message) => return Some(send(to, message.0)),
                ClientOutput::Completed(operation, Ok(result)) => {
                    self.checker.borrow_mut().on_result(operation, &result);
                }
                ClientOutput::Completed(..) | ClientOutput::Rejected(_) => {}
            }
        }
    }
}

/// Returns the records that remain in a journal which deletes the obsolete ones.
fn compact(batches: impl Iterator<Item = Vec<Record>>) -> Vec<Record> {
    let mut records = Vec::<Record>::new();
    for record in batches.flatten() {
        if let Some(index) = record.obsoletes_below() {
            records.retain(|earlier| earlier.key().1 >= index);
        }
        records.push(record);
    }

    records
}

fn send(to: MemberId, body: Body) -> PeerOutput {
    Effect::Send {
        to: NodeId(to.0.into()),
        message: Message(body),
    }
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = PeerOutput;

    fn handle(&mut self, now: Duration, input: PeerInput) {
        match (input, &mut self.replica, &mut self.client) {
            (PeerInput::Invoke(operation), _, Some(client)) => {
                let bytes = operation.to_le_bytes().to_vec();
                client.handle(now, ClientInput::Invoke(operation, bytes));
            }
            (PeerInput::Sim(Received::Message { message, .. }), _, Some(client)) => {
                client.handle(now, ClientInput::Received(message));
            }
            (PeerInput::Sim(Received::Message { message, .. }), Some(replica), _) => {
                if let Some(adversary) = &mut self.adversary {
                    adversary.on_receive(&message.0);
                }

                replica.handle(now, Input::Received(message));
                let window = replica.config().window() as usize;
                assert!(replica.slots.len() <= window, "expected a bounded log");
                assert!(replica.snapshots.len() <= 3, "expected at most 3 snapshots");
            }
            (PeerInput::Sim(Received::Persisted(_)), Some(replica), _) => {
                replica.handle(now, Input::Persisted);
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        match (&mut self.replica, &mut self.client) {
            (Some(replica), _) => replica.handle_timeout(now),
            (_, Some(client)) => client.handle_timeout(now),
            _ => {}
        }
    }

    fn poll_output(&mut self) -> Option<PeerOutput> {
        let Some(replica) = &mut self.replica else {
            return self.poll_client();
        };

        while let Some(output) = replica.poll_output() {
            match (output, &mut self.adversary) {
                (Output::Persist(record), _) => {
                    self.disk_index += 1;
                    let index = self.disk_index;
                    return Some(Effect::Persist { index, record });
                }
                (Output::Send(to, message), Some(adversary)) => adversary.on_send(to, message.0),
                (Output::Send(to, message), None) => {
                    self.checker.borrow_mut().on_send(&message.0);
                    return Some(send(to, message.0));
                }
                (Output::Event(event), None) => self.checker.borrow_mut().on_event(&event),
                (Output::Event(_), Some(_)) => {}
            }
        }

        let (to, body) = self.adversary.as_mut()?.outbox.pop()?;
        Some(send(to, body))
    }

    fn poll_timeout(&self) -> Option<Duration> {
        match &self.replica {
            Some(replica) => replica.poll_timeout(),
            None => self.client.as_ref()?.poll_timeout(),
        }
    }
}

impl Node for Peer {
    type Message = Message;
    type Event = ();
    type Record = Vec<Record>;

    fn received(received: Received<Message>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: PeerOutput) -> PeerOutput {
        effect
    }
}
