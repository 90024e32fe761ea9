//! Savina's ThreadRing: a token is passed around a ring of actors.
//!
//! Verifies that each hop count was seen once and that the token stopped at the expected actor.

use greenroom::prelude::*;
use greenroom_benches::{BoxError, Count, check_eq};

use crate::PROGRAM_TIMEOUT;

/// Savina's N.
const ACTORS: u64 = 100;

/// Savina's R.
pub(crate) const HOPS: u64 = 100_000;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("thread-ring");
    let mut ring = Vec::new();
    for index in 0..ACTORS {
        let factory = move || RingActor::new(index);
        ring.push(system.spawn(format!("link-{index}"), factory).await?);
    }
    for (actor, next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
        actor.tell(RingActorMsg::SetNext(next.clone())).await?;
    }
    let first = ring.first().ok_or("the ring is empty")?;
    let token = |reply| RingActorMsg::Token {
        hops_left: HOPS,
        reply,
    };
    let last = first.ask(token).timeout(PROGRAM_TIMEOUT).await?;
    check_eq("index of the last token holder", last, HOPS % ACTORS)?;
    let mut seen = Count::default();
    for actor in &ring {
        seen = seen.merge(actor.ask(RingActorMsg::Seen).await?);
    }
    seen.verify(Count::from_range(0..HOPS + 1))?;
    system.shutdown().await?;
    Ok(())
}

enum RingActorMsg {
    SetNext(ActorRef<Self>),
    /// The token. The last actor to hold it replies with its own index.
    Token {
        hops_left: u64,
        reply: Reply<u64>,
    },
    Seen(Reply<Count>),
}

struct RingActor {
    index: u64,
    next: Option<ActorRef<RingActorMsg>>,
    seen: Count,
}

impl RingActor {
    fn new(index: u64) -> Self {
        Self {
            index,
            next: None,
            seen: Count::default(),
        }
    }
}

impl Actor for RingActor {
    type Msg = RingActorMsg;

    async fn handle(&mut self, message: RingActorMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            RingActorMsg::SetNext(next) => self.next = Some(next),
            RingActorMsg::Seen(reply) => reply.send(self.seen),
            RingActorMsg::Token {
                hops_left: left,
                reply,
            } => {
                self.seen.add(left);
                match (&self.next, left.checked_sub(1)) {
                    (Some(next), Some(hops_left)) => {
                        next.tell(RingActorMsg::Token { hops_left, reply }).await?
                    }
                    _ => reply.send(self.index),
                }
            }
        }
        Ok(())
    }
}
