//! Savina's micro-benchmarks.

use std::hint::black_box;
use std::sync::Arc;

use greenroom_benches::check_eq;

use super::{Behavior, Context, Outcome, Ref, Results, Runtime, Started};
use crate::program::{BIG_ACTORS, CHAMENEOS, FORK_JOIN_ACTORS, RING_SIZE, Random};

pub(super) async fn ping_pong(pings: u64, rt: &Runtime, results: Results) -> Started {
    let pong = rt.spawn(Pong(0)).await?;
    let ping = rt
        .spawn(Ping {
            pings,
            pong,
            results,
        })
        .await?;
    ping.tell(0).await?;

    Ok(1)
}

struct Ping {
    pings: u64,
    pong: Ref<Pong>,
    results: Results,
}

impl Behavior for Ping {
    /// The number of pongs so far.
    type Msg = u64;

    async fn handle(&mut self, pongs: u64, ctx: Context<'_, Self>) -> Outcome {
        match pongs < self.pings {
            true => self.pong.tell(ctx.myself()).await,
            false => self.results.report(pongs),
        }
    }
}

struct Pong(u64);

impl Behavior for Pong {
    type Msg = Ref<Ping>;

    async fn handle(&mut self, sender: Ref<Ping>, _: Context<'_, Self>) -> Outcome {
        self.0 += 1;
        sender.tell(self.0).await
    }
}

pub(super) async fn counting(increments: u64, rt: &Runtime, results: Results) -> Started {
    let counter = rt.spawn(Counter(0, results)).await?;
    let producer = rt.spawn(Producer(counter)).await?;
    producer.tell(increments).await?;
    Ok(1)
}

struct Producer(Ref<Counter>);

impl Behavior for Producer {
    type Msg = u64;

    async fn handle(&mut self, increments: u64, _: Context<'_, Self>) -> Outcome {
        for _ in 0..increments {
            self.0.tell(CounterMsg::Increment).await?;
        }
        self.0.tell(CounterMsg::Report).await
    }
}

struct Counter(u64, Results);

enum CounterMsg {
    Increment,
    Report,
}

impl Behavior for Counter {
    type Msg = CounterMsg;

    async fn handle(&mut self, msg: CounterMsg, _: Context<'_, Self>) -> Outcome {
        match msg {
            CounterMsg::Increment => self.0 += 1,
            CounterMsg::Report => self.1.report(self.0)?,
        }
        Ok(())
    }
}

pub(super) async fn fork_join(messages: u64, rt: &Runtime, results: Results) -> Started {
    let mut workers = Vec::new();
    for _ in 0..FORK_JOIN_ACTORS {
        workers.push(rt.spawn(Worker::new(messages, &results)).await?);
    }

    for _ in 0..messages {
        for worker in &workers {
            worker.tell(()).await?;
        }
    }

    Ok(FORK_JOIN_ACTORS)
}

pub(super) async fn fork_join_create(actors: u64, rt: &Runtime, results: Results) -> Started {
    for _ in 0..actors {
        rt.spawn(Worker::new(1, &results)).await?.tell(()).await?;
    }
    Ok(actors)
}

/// Does a small computation for each message, and stops after the last one.
struct Worker {
    expected: u64,
    handled: u64,
    results: Results,
}

impl Worker {
    fn new(expected: u64, results: &Results) -> Self {
        Self {
            expected,
            handled: 0,
            results: results.clone(),
        }
    }
}

impl Behavior for Worker {
    type Msg = ();

    async fn handle(&mut self, (): (), mut ctx: Context<'_, Self>) -> Outcome {
        let sine = black_box(37.2_f64).sin();
        self.handled += u64::from(sine * sine > 0.0);

        if self.handled == self.expected {
            ctx.stop();
            self.results.report(self.handled)?;
        }

        Ok(())
    }
}

pub(super) async fn thread_ring(hops: u64, rt: &Runtime, results: Results) -> Started {
    let mut ring = Vec::new();
    for position in 0..RING_SIZE {
        let next = None;
        let results = results.clone();
        ring.push(
            rt.spawn(Link {
                position,
                next,
                results,
            })
            .await?,
        );
    }

    for (link, next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
        link.tell(LinkMsg::Next(next.clone())).await?;
    }

    ring[0].tell(LinkMsg::Token { hops, sum: 0 }).await?;
    Ok(1)
}

struct Link {
    position: u64,
    next: Option<Ref<Self>>,
    results: Results,
}

enum LinkMsg {
    Next(Ref<Link>),
    /// The hops that are left, and the sum of the positions so far.
    Token {
        hops: u64,
        sum: u64,
    },
}

impl Behavior for Link {
    type Msg = LinkMsg;

    async fn handle(&mut self, msg: LinkMsg, _: Context<'_, Self>) -> Outcome {
        match msg {
            LinkMsg::Next(next) => self.next = Some(next),
            LinkMsg::Token { hops: 0, sum } => self.results.report(sum + self.position)?,
            LinkMsg::Token { hops, sum } => {
                let hops = hops - 1;
                let sum = sum + self.position;
                let next = self.next.as_ref().ok_or("the ring is not closed")?;
                next.tell(LinkMsg::Token { hops, sum }).await?;
            }
        }

        Ok(())
    }
}

pub(super) async fn chameneos(meetings: u64, rt: &Runtime, results: Results) -> Started {
    let mall = rt
        .spawn(Mall {
            meetings,
            waiting: None,
        })
        .await?;

    for number in 0..CHAMENEOS {
        let mall = mall.clone();
        let results = results.clone();
        let color = (number % 3) as u8;
        let creature = Creature {
            mall: mall.clone(),
            color,
            meetings: 0,
            results,
        };

        mall.tell((color, rt.spawn(creature).await?)).await?;
    }

    Ok(CHAMENEOS)
}

struct Mall {
    /// The meetings that are left.
    meetings: u64,
    waiting: Option<Ref<Creature>>,
}

impl Behavior for Mall {
    /// A creature that arrives, and its color.
    type Msg = (u8, Ref<Creature>);

    async fn handle(&mut self, (color, creature): Self::Msg, _: Context<'_, Self>) -> Outcome {
        if self.meetings == 0 {
            creature.tell(CreatureMsg::Exit).await?;
        } else if let Some(first) = self.waiting.take() {
            self.meetings -= 1;
            first.tell(CreatureMsg::Meet(color, creature)).await?;
        } else {
            self.waiting = Some(creature);
        }

        Ok(())
    }
}

struct Creature {
    mall: Ref<Mall>,
    /// One of three colors, from 0 to 2.
    color: u8,
    meetings: u64,
    results: Results,
}

enum CreatureMsg {
    Meet(u8, Ref<Creature>),
    ChangeColor(u8),
    Exit,
}

impl Behavior for Creature {
    type Msg = CreatureMsg;

    async fn handle(&mut self, msg: CreatureMsg, mut ctx: Context<'_, Self>) -> Outcome {
        match msg {
            CreatureMsg::Meet(color, other) => {
                // Equal colors stay, and different ones become the third.
                self.color = (6 - self.color - color) % 3;
                other.tell(CreatureMsg::ChangeColor(self.color)).await?;
            }
            CreatureMsg::ChangeColor(color) => self.color = color,
            CreatureMsg::Exit => {
                ctx.stop();
                return self.results.report(self.meetings);
            }
        }

        self.meetings += 1;
        self.mall.tell((self.color, ctx.myself())).await
    }
}

pub(super) async fn big(pings: u64, rt: &Runtime, results: Results) -> Started {
    let mut members = Vec::new();
    for index in 0..BIG_ACTORS {
        let member = Member {
            index,
            peers: Arc::new([]),
            random: Random(index as u64),
            pinged: 0,
            pongs: 0,
            pings,
            results: results.clone(),
        };

        members.push(rt.spawn(member).await?);
    }

    let members: Arc<[_]> = members.into();
    for member in members.iter() {
        member.tell(MemberMsg::Peers(Arc::clone(&members))).await?;
    }

    for member in members.iter() {
        member.tell(MemberMsg::Start).await?;
    }

    Ok(BIG_ACTORS as u64)
}

struct Member {
    index: usize,
    peers: Arc<[Ref<Self>]>,
    random: Random,
    /// The member whose pong is due.
    pinged: usize,
    pongs: u64,
    pings: u64,
    results: Results,
}

enum MemberMsg {
    Peers(Arc<[Ref<Member>]>),
    Start,
    Ping(usize),
    Pong(usize),
}

impl Behavior for Member {
    type Msg = MemberMsg;

    async fn handle(&mut self, msg: MemberMsg, _: Context<'_, Self>) -> Outcome {
        match msg {
            MemberMsg::Peers(peers) => {
                self.peers = peers;
                return Ok(());
            }
            MemberMsg::Ping(from) => {
                return self.peers[from].tell(MemberMsg::Pong(self.index)).await;
            }
            MemberMsg::Pong(from) => {
                check_eq("sender of a pong", from as u64, self.pinged as u64)?;
                self.pongs += 1;
            }
            MemberMsg::Start => {}
        }

        if self.pongs == self.pings {
            return self.results.report(self.pongs);
        }

        self.pinged = self.random.next_below(BIG_ACTORS);
        self.peers[self.pinged]
            .tell(MemberMsg::Ping(self.index))
            .await
    }
}

pub(super) async fn fibonacci(n: u64, rt: &Runtime, results: Results) -> Started {
    let root = rt.spawn(Call(Caller::Main(results), None)).await?;
    root.tell(CallMsg::Request(n)).await?;
    Ok(1)
}

/// One call of the recursion, and the first of its two responses.
struct Call(Caller, Option<u64>);

enum Caller {
    Main(Results),
    Actor(Ref<Call>),
}

enum CallMsg {
    Request(u64),
    Response(u64),
}

impl Behavior for Call {
    type Msg = CallMsg;

    async fn handle(&mut self, msg: CallMsg, mut ctx: Context<'_, Self>) -> Outcome {
        let result = match msg {
            CallMsg::Request(..=2) => 1,
            CallMsg::Request(n) => {
                for n in [n - 1, n - 2] {
                    let call = Self(Caller::Actor(ctx.myself()), None);
                    ctx.spawn(call).await?.tell(CallMsg::Request(n)).await?;
                }
                return Ok(());
            }
            CallMsg::Response(value) => match self.1.replace(value) {
                Some(first) => first + value,
                None => return Ok(()),
            },
        };

        ctx.stop();
        match &self.0 {
            Caller::Main(results) => results.report(result),
            Caller::Actor(caller) => caller.tell(CallMsg::Response(result)).await,
        }
    }
}
