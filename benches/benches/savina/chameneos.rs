//! Savina's Chameneos: creatures meet in pairs at a mall and change color, `MEETINGS` times.
//!
//! Verifies that the creatures' meeting counts add up to twice the mall's count.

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
    check_eq("meetings counted by creatures", visits, 2 * MEETINGS)?;
    system.shutdown().await?;
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Color {
    Blue,
    Red,
    Yellow,
}

impl Color {
    /// Returns the color after a meeting: unchanged if both are equal, otherwise the third color.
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
    /// Spawns the creatures. The reply is the sum of their meeting counts, sent once all have left.
    Start(Reply<u64>),
    Arrive(Color, ActorRef<CreatureMsg>),
    /// Notice that a creature has left, with its meeting count.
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
        let colors = [Color::Blue, Color::Red, Color::Yellow];
        for (number, color) in (0..CREATURES).zip(colors.into_iter().cycle()) {
            let mall = ctx.myself();
            let creature = move || Creature {
                mall: mall.clone(),
                color,
                meetings: 0,
            };
            ctx.spawn(format!("creature-{number}"), creature).await?;
        }
        Ok(())
    }

    async fn pair_up(&mut self, color: Color, creature: ActorRef<CreatureMsg>) -> ActorResult {
        if self.meetings == MEETINGS {
            creature.tell(CreatureMsg::Exit).await?;
        } else if let Some(first) = self.waiting.take() {
            self.meetings += 1;
            first.tell(CreatureMsg::Meet(color, creature)).await?;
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
            MallMsg::Arrive(color, creature) => self.pair_up(color, creature).await?,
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
    /// The color and address of a partner, which the recipient must notify of the new color.
    Meet(Color, ActorRef<Self>),
    /// The new color after a meeting.
    ChangeColor(Color),
    Exit,
}

struct Creature {
    mall: ActorRef<MallMsg>,
    color: Color,
    meetings: u64,
}

impl Creature {
    async fn arrive(&self, myself: ActorRef<CreatureMsg>) -> ActorResult {
        let arrival = MallMsg::Arrive(self.color, myself);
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
            CreatureMsg::Meet(color, other) => {
                self.meetings += 1;
                self.color = self.color.complement(color);
                other.tell(CreatureMsg::ChangeColor(self.color)).await?;
                self.arrive(ctx.myself()).await?;
            }
            CreatureMsg::ChangeColor(color) => {
                self.meetings += 1;
                self.color = color;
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
