//! Savina's PingPong: one actor pings another, which answers each ping with a pong.
//!
//! Verifies that both actors received `PINGS` messages.

use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};

use crate::PROGRAM_TIMEOUT;

/// Savina's N.
pub(crate) const PINGS: u64 = 40_000;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("ping-pong");
    let pong = system.spawn("pong", Pong::default).await?;
    let pong_ref = pong.clone();
    let ping = system
        .spawn("ping", move || Ping::new(pong_ref.clone()))
        .await?;
    let pongs = ping.ask(PingMsg::Start).timeout(PROGRAM_TIMEOUT).await?;
    check_eq("pongs", pongs, PINGS)?;
    check_eq("pings", pong.ask(PongMsg::Count).await?, PINGS)?;
    system.shutdown().await?;
    Ok(())
}

enum PingMsg {
    /// Starts pinging. The reply is the number of pongs, sent once all have arrived.
    Start(Reply<u64>),
    Pong,
}

struct Ping {
    pong: ActorRef<PongMsg>,
    pongs: u64,
    on_finish: Option<Reply<u64>>,
}

impl Ping {
    fn new(pong: ActorRef<PongMsg>) -> Self {
        Self {
            pong,
            pongs: 0,
            on_finish: None,
        }
    }
}

impl Actor for Ping {
    type Msg = PingMsg;

    async fn handle(&mut self, message: PingMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            PingMsg::Start(reply) => self.on_finish = Some(reply),
            PingMsg::Pong => self.pongs += 1,
        }
        if self.pongs < PINGS {
            self.pong.tell(PongMsg::Ping(ctx.myself())).await?;
        } else if let Some(reply) = self.on_finish.take() {
            reply.send(self.pongs);
        }
        Ok(())
    }
}

enum PongMsg {
    /// A ping that carries the address for the pong, as in Savina.
    Ping(ActorRef<PingMsg>),
    Count(Reply<u64>),
}

#[derive(Default)]
struct Pong {
    pings: u64,
}

impl Actor for Pong {
    type Msg = PongMsg;

    async fn handle(&mut self, message: PongMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            PongMsg::Ping(sender) => {
                self.pings += 1;
                sender.tell(PingMsg::Pong).await?;
            }
            PongMsg::Count(reply) => reply.send(self.pings),
        }
        Ok(())
    }
}
