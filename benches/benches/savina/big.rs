//! Savina's Big: each actor pings random peers, one ping at a time, and answers incoming pings.
//!
//! Verifies that each pong comes from the pinged actor and that every ping is answered.

use std::sync::Arc;

use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};

use crate::PROGRAM_TIMEOUT;
use crate::random::Random;

/// Savina's W.
pub(crate) const ACTORS: u64 = 120;

/// Savina's N: pings sent by each actor.
pub(crate) const PINGS: u64 = 20_000;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("big");
    let mut members = Vec::new();
    for number in 0..ACTORS {
        let member = move || Member::new(number);
        members.push(system.spawn(format!("member-{number}"), member).await?);
    }
    let members: Arc<[_]> = members.into();
    for member in members.iter() {
        member
            .tell(MemberMsg::SetPeers(Arc::clone(&members)))
            .await?;
    }
    let runs = members.iter().map(|member| {
        member
            .ask(MemberMsg::Start)
            .timeout(PROGRAM_TIMEOUT)
            .into_future()
    });
    let unexpected_pongs: u64 = try_join_all(runs).await?.into_iter().sum();
    check_eq("pongs from an unexpected sender", unexpected_pongs, 0)?;
    let mut answered = 0;
    for member in members.iter() {
        answered += member.ask(MemberMsg::AnsweredCount).await?;
    }
    check_eq("answered pings", answered, ACTORS * PINGS)?;
    system.shutdown().await?;
    Ok(())
}

enum MemberMsg {
    /// The list of all members. Every member receives it before any member starts.
    SetPeers(Arc<[ActorRef<Self>]>),
    /// Starts pinging. The reply, sent after the last pong, is the number of unexpected pongs.
    Start(Reply<u64>),
    /// A ping. Like `Pong`, it carries the sender's index.
    Ping(usize),
    Pong(usize),
    AnsweredCount(Reply<u64>),
}

struct Member {
    index: usize,
    peers: Arc<[ActorRef<MemberMsg>]>,
    random: Random,
    expected_sender: usize,
    sent: u64,
    answered: u64,
    unexpected_pongs: u64,
    on_finish: Option<Reply<u64>>,
}

impl Member {
    fn new(number: u64) -> Self {
        Self {
            index: number as usize,
            peers: Arc::new([]),
            random: Random::new(number),
            expected_sender: 0,
            sent: 0,
            answered: 0,
            unexpected_pongs: 0,
            on_finish: None,
        }
    }

    async fn ping_next(&mut self) -> ActorResult {
        if self.sent < PINGS {
            self.sent += 1;
            self.expected_sender = self.random.next_below(self.peers.len());
            let ping = MemberMsg::Ping(self.index);
            self.peers[self.expected_sender].tell(ping).await?;
        } else if let Some(reply) = self.on_finish.take() {
            reply.send(self.unexpected_pongs);
        }
        Ok(())
    }
}

impl Actor for Member {
    type Msg = MemberMsg;

    async fn handle(&mut self, message: MemberMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            MemberMsg::SetPeers(members) => self.peers = members,
            MemberMsg::Start(reply) => {
                self.on_finish = Some(reply);
                self.ping_next().await?;
            }
            MemberMsg::Ping(sender) => {
                self.answered += 1;
                let sender = self.peers.get(sender);
                let sender = sender.ok_or_else(|| Failure::message("ping from unknown peer"))?;
                sender.tell(MemberMsg::Pong(self.index)).await?;
            }
            MemberMsg::Pong(sender) => {
                self.unexpected_pongs += u64::from(sender != self.expected_sender);
                self.ping_next().await?;
            }
            MemberMsg::AnsweredCount(reply) => reply.send(self.answered),
        }
        Ok(())
    }
}
