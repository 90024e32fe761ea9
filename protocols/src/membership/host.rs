//! [`Cluster`]: what is around the gossip of a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{ConnectError, Node};
use greenroom::supervision::ChildKind;
use greenroom::{Overflow, Topic};
use greenroom_protocols_core::gossip::{
    Event as Change, Gossip, Input, Life, Message, Output, State,
};

use super::courier::{Courier, CourierMsg, Letter, NAME, name_at};
use super::{Event, Member};
use crate::driver::{Drive, Driver, Host};
use crate::herald::Herald;

/// What waits for a courier that is on its way: the next messages say more.
const WAITING: usize = 8;

/// For so long a node that has left may go on with what it was doing for others.
const PARTING: Duration = Duration::from_secs(10);

/// The cluster, as the gossip of one node reaches it.
pub(super) struct Cluster {
    node: Node,
    address: String,
    topic: Topic<Event>,
    herald: Option<ActorRef<Event>>,
    couriers: BTreeMap<String, ActorRef<CourierMsg>>,
    /// Counts couriers, for their names.
    sent: u64,
}

/// A member with this node's name and a later epoch.
pub(super) struct Rival {
    member: Arc<Member>,
    is_running: bool,
}

impl Cluster {
    pub(super) fn new(node: &Node, address: &str, topic: &Topic<Event>) -> Self {
        Self {
            node: node.clone(),
            address: address.to_owned(),
            topic: topic.clone(),
            herald: None,
            couriers: BTreeMap::new(),
            sent: 0,
        }
    }

    async fn send(
        &mut self,
        to: String,
        message: &Message<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        if !self.couriers.contains_key(&to) {
            if self.couriers.len() >= Node::MAX_PEERS {
                // Nobody has as many members: somebody makes up addresses.
                return Ok(());
            }
            let (node, address) = (self.node.clone(), to.clone());
            self.sent += 1;
            let courier = ctx.spawn(format!("courier-{}", self.sent), move || {
                Courier::new(&node, &address)
            });
            let courier = courier.kind(ChildKind::Temporary);
            let courier = courier.mailbox(|it| it.capacity(WAITING).overflow(Overflow::DropOldest));
            let courier = courier.await?;
            ctx.watch(&courier);
            self.couriers.insert(to.clone(), courier);
        }
        let letter = Letter {
            from: self.address.clone(),
            message: message.encode(),
        };
        // Gossip counts on no message: what finds no place is as good as lost on its way.
        let _ = self.couriers[&to].try_tell(CourierMsg::Bring(letter));
        Ok(())
    }

    /// Lets a member that has left say what it has to say, and takes it for lost then: nobody would
    /// notice any more that it is.
    fn part_with(&self, life: Life, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let (node, timer) = (self.node.clone(), format!("part with {}", life.name));
        let part = Drive::Look(Box::new(move |gossip: &Gossip<_>, _| {
            if !gossip.state(&life.name).is_some_and(State::is_there) {
                node.declare_lost(life.name.as_str(), life.epoch);
            }
        }));
        Ok(ctx.set_timer(timer, PARTING, part)?)
    }

    /// Checks whether a rival is running. It may be this node's predecessor, on a host whose clock was
    /// ahead.
    fn probe(&self, member: Arc<Member>, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let (node, address) = (self.node.clone(), member.address.clone());
        let probe = async move { node.connect_to(node.name(), &address).await };
        ctx.pipe_to_self(probe, move |result| {
            let is_running = matches!(result, Ok(Err(ConnectError::Duplicate { .. })));
            Drive::Host(Rival { member, is_running })
        })?;
        Ok(())
    }

    fn tell(&self, event: Event, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        match &event {
            Change::Down(members) => {
                for Life { name, epoch } in members.iter().map(|member| &member.life) {
                    self.node.declare_lost(name.as_str(), *epoch);
                }
            }
            Change::Left(member) => self.part_with(member.life.clone(), ctx)?,
            Change::Replaced(member) => return self.probe(Arc::clone(member), ctx),
            Change::Departed => ctx.stop(),
            _ => {}
        }
        if let Some(herald) = &self.herald {
            // With a thousand untold ones it is a dead letter.
            let _ = herald.try_tell(event);
        }
        Ok(())
    }
}

impl Host for Cluster {
    type Machine = Gossip<String>;
    type Message = Rival;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let topic = self.topic.clone();
        let herald = ctx.spawn("herald", move || Herald(topic.clone()));
        self.herald = Some(herald.await?);
        let inbox: ActorRef<Letter> = ctx.adapt(|letter: Letter| {
            let Letter { from, message } = letter;
            Drive::Input(match Message::decode(&message) {
                Ok(message) => Input::Received { from, message },
                Err(error) => Input::Malformed { from, error },
            })
        })?;
        self.node.publish_control(name_at(&self.address), &inbox);
        self.node.publish_control(NAME, &inbox);
        // Entities without a log stay on a node for as long as it is a member.
        ctx.pipe_to_self(ctx.system().failed(), |_| Drive::Input(Input::Leave))?;
        Ok(())
    }

    async fn told(
        &mut self,
        Rival { member, is_running }: Rival,
        _: &Gossip<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<String>>, Failure> {
        if !is_running {
            return Ok(Some(Input::Reclaim(member.life.epoch)));
        }
        let failure = Failure::message(format!(
            "duplicate node name {}: the process at {} has replaced this one at {}; give each \
             process its own name",
            member.life.name, member.address, self.address
        ));
        if let Some(herald) = &self.herald {
            let _ = herald.try_tell(Change::Replaced(member));
        }
        ctx.system().fail(failure);
        ctx.stop();
        Ok(None)
    }

    async fn perform(
        &mut self,
        output: Output<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Send(to, message) => self.send(to, &message, ctx).await,
            Output::Event(event) => self.tell(event, ctx),
        }
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Driver<Self>>) -> ActorResult {
        if let Signal::Terminated(gone) = signal {
            self.couriers.retain(|_, courier| courier.id() != gone.id);
        }
        Ok(())
    }
}
