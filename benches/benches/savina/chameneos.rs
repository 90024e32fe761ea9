//! Chameneos: creatures meet in pairs at a mall and change colour, until so many pairs have met.
//!
//! Checked: as many meetings as the mall arranged, seen from both sides.

use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};

use crate::PROGRAM_TIMEOUT;

/// Savina's number of chameneos.
const CREATURES: u64 = 100;

/// Savina's number of meetings.
pub(crate) const MEETINGS: u64 = 200_000;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("chameneos");
    let mall = system.spawn("mall", Mall::default).await?;
    let visits = mall.ask(MallMsg::Start).timeout(PROGRAM_TIMEOUT).await?;
    check_eq("visits of creatures, two a meeting", visits, 2 * MEETINGS)?;
    system.shutdown().await?;
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Colour {
    Blue,
    Red,
    Yellow,
}

impl Colour {
    /// What a creature becomes by meeting another: it stays as it is among its like, and takes the
    /// third colour otherwise.
    fn complement(self, other: Self) -> Self {
        match (self, other) {
            (same, other) if same == other => same,
            (Self::Red, Self::Yellow) | (Self::Yellow, Self::Red) => Self::Blue,
            (Self::Blue, Self::Yellow) | (Self::Yellow, Self::Blue) => Self::Red,
            _ => Self::Yellow,
        }
    }
}

enum MallMsg {
    /// Lets the creatures in; answered with the sum of what they have met when all have left.
    Start(Reply<u64>),
    Arrive(Colour, ActorRef<CreatureMsg>),
    /// A creature leaves, having met so many.
    Leave(u64),
}

#[derive(Default)]
struct Mall {
    on_finish: Option<Reply<u64>>,
    waiting: Option<ActorRef<CreatureMsg>>,
    meetings: u64,
    exited: u64,
    total_meetings: u64,
}

impl Mall {
    async fn spawn_creatures(&self, ctx: &mut Context<Self>) -> ActorResult {
        let colours = [Colour::Blue, Colour::Red, Colour::Yellow];
        for (number, colour) in (0..CREATURES).zip(colours.into_iter().cycle()) {
            let mall = ctx.myself();
            let creature = move || Creature {
                mall: mall.clone(),
                colour,
                meetings: 0,
            };
            ctx.spawn(format!("creature-{number}"), creature).await?;
        }
        Ok(())
    }

    async fn pair_up(&mut self, colour: Colour, creature: ActorRef<CreatureMsg>) -> ActorResult {
        if self.meetings == MEETINGS {
            creature.tell(CreatureMsg::Exit).await?;
        } else if let Some(first) = self.waiting.take() {
            self.meetings += 1;
            first.tell(CreatureMsg::Meet(colour, creature)).await?;
        } else {
            self.waiting = Some(creature);
        }
        Ok(())
    }
}

impl Actor for Mall {
    type Msg = MallMsg;

    async fn handle(&mut self, message: MallMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            MallMsg::Start(reply) => {
                self.on_finish = Some(reply);
                self.spawn_creatures(ctx).await?;
            }
            MallMsg::Arrive(colour, creature) => self.pair_up(colour, creature).await?,
            MallMsg::Leave(meetings) => {
                self.total_meetings += meetings;
                self.exited += 1;
                if self.exited == CREATURES
                    && let Some(reply) = self.on_finish.take()
                {
                    reply.send(self.total_meetings);
                }
            }
        }
        Ok(())
    }
}

enum CreatureMsg {
    /// Somebody of this colour has come, who does not know yet.
    Meet(Colour, ActorRef<Self>),
    /// They have met, and this is the colour to take.
    ChangeColour(Colour),
    Exit,
}

struct Creature {
    mall: ActorRef<MallMsg>,
    colour: Colour,
    meetings: u64,
}

impl Creature {
    async fn arrive(&self, myself: ActorRef<CreatureMsg>) -> ActorResult {
        let arrival = MallMsg::Arrive(self.colour, myself);
        self.mall.tell(arrival).await?;
        Ok(())
    }
}

impl Actor for Creature {
    type Msg = CreatureMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.arrive(ctx.myself()).await
    }

    async fn handle(&mut self, message: CreatureMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            CreatureMsg::Meet(colour, other) => {
                self.meetings += 1;
                self.colour = self.colour.complement(colour);
                other.tell(CreatureMsg::ChangeColour(self.colour)).await?;
                self.arrive(ctx.myself()).await?;
            }
            CreatureMsg::ChangeColour(colour) => {
                self.meetings += 1;
                self.colour = colour;
                self.arrive(ctx.myself()).await?;
            }
            CreatureMsg::Exit => {
                self.mall.tell(MallMsg::Leave(self.meetings)).await?;
                ctx.stop();
            }
        }
        Ok(())
    }
}
