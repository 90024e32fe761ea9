//! [`Gossip`]: what one node knows of the others, and how it finds out.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeEpoch, NodeName, Timers};
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use super::counts::Counts;
use super::health::Health;
use super::losses::Losses;
use super::member::{Life, Member, State};
use super::message::{Body, Malformed, Message, News, Refusal, VERSION};
use super::notice::Notice;
use super::probing::Probing;
use super::profile::Profile;
use super::rhythm::Rhythm;
use super::rumours::Rumours;
use super::settings::{InvalidSettings, Settings};
use super::table::{ME, Table};
use crate::chance::Chance;

/// What happens to a [`Gossip`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<A> {
    /// The node begins, and is to find a cluster by these addresses. Its own may be among them;
    /// without any it waits to be found.
    Join(Vec<A>),
    /// A message has come.
    Received {
        /// Where an answer reaches the sender.
        from: A,
        /// What it says.
        message: Message<A>,
    },
    /// Something has come that is no message.
    Malformed {
        /// Where it came from.
        from: A,
        /// What is wrong with it.
        error: Malformed,
    },
    /// The node describes itself anew.
    Describe(Profile),
    /// Everybody else is to hear this.
    Broadcast(Notice),
    /// The node takes its leave.
    Leave,
    /// The member of this epoch that [replaced](Event::Replaced) this node is not running, so this node
    /// rejoins with a later epoch. Ignored unless the node was replaced.
    Reclaim(NodeEpoch),
}

/// What a [`Gossip`] wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<A> {
    /// To send this.
    Send(A, Message<A>),
    /// To know this.
    Event(Event<A>),
}

/// What has changed among the members, of which the node itself is none here.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event<A> {
    /// A member is there that was not known, or in another life.
    Joined(Arc<Member<A>>),
    /// A member describes itself anew.
    Updated(Arc<Member<A>>),
    /// A member does not answer.
    Suspect(Arc<Member<A>>),
    /// A member that was suspected is there after all.
    Refuted(Arc<Member<A>>),
    /// These members are gone without a word. Those who went together are told together.
    Down(Vec<Arc<Member<A>>>),
    /// A member has taken its leave.
    Left(Arc<Member<A>>),
    /// A member wanted this to be heard.
    Heard(Life, Notice),
    /// Others took this node for dead: it begins another life, and finds its cluster anew.
    Renewed(Life),
    /// Somebody at this address doesn't talk to this node, or isn't talked to, for this reason.
    Refused(A, Refusal),
    /// Something has come from this address that is no message.
    Malformed(A, Malformed),
    /// Another node has this name, and began later: this one is no member any more.
    Replaced(Arc<Member<A>>),
    /// All who had to know that this node leaves have been told.
    Departed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    Period,
    Unanswered,
    Spread,
    Search,
    Losses,
    Relay(u32),
    Suspicion(u32),
    Forget(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Member,
    Leaving,
    Over,
}

/// Membership by gossip, at one node.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_protocols_core::gossip::{Gossip, Input, Life, Member, Output, Profile, Settings};
/// use greenroom_machine::{Machine, NodeEpoch};
/// use rand_chacha::ChaCha8Rng;
/// use rand_core::SeedableRng;
///
/// let node = |name: &str, address: u64| {
///     let life = Life { name: name.parse().unwrap(), epoch: NodeEpoch::begin(1_000, 0, 7) };
///     let me = Member { life, address, profile: Profile::default() };
///     Gossip::new(me, Settings::default(), ChaCha8Rng::seed_from_u64(address)).unwrap()
/// };
/// let mut nodes = [node("a", 0), node("b", 1)];
/// nodes[0].handle(Duration::ZERO, Input::Join(vec![1]));
///
/// // Messages arrive at once here.
/// while let Some((from, (to, message))) = nodes.iter_mut().find_map(|node| {
///     let from = node.me().address;
///     std::iter::from_fn(|| node.poll_output()).find_map(|output| match output {
///         Output::Send(to, message) => Some((from, (to, message))),
///         Output::Event(_) => None,
///     })
/// }) {
///     nodes[to as usize].handle(Duration::ZERO, Input::Received { from, message });
/// }
/// assert_eq!(nodes[1].members().count(), 2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Gossip<A> {
    pub(super) settings: Settings,
    cluster: Arc<str>,
    pub(super) chance: Chance,
    pub(super) table: Table<A>,
    pub(super) rumours: Rumours,
    pub(super) probing: Probing<A>,
    pub(super) losses: Losses<A>,
    pub(super) health: Health,
    /// Where some members are, and the place of the last one that was known to be there.
    pub(super) seeds: Vec<(A, u32)>,
    /// Where some members were in an earlier life.
    pub(super) refuge: Vec<A>,
    pub(super) timers: Timers<Timer>,
    /// Who said that this node is down, and how many of its probes were answered since.
    pub(super) denied: Option<(NodeName, u32)>,
    pub(super) phase: Phase,
    pub(super) counts: Counts,
    /// Broadcasts of this life.
    pub(super) broadcasts: u32,
    outputs: VecDeque<Output<A>>,
}

impl<A: Clone + Eq> Gossip<A> {
    /// A node that knows nobody yet. All its chance comes from `rng`.
    ///
    /// # Errors
    ///
    /// [`InvalidSettings`], if they can't work.
    pub fn new(
        me: Member<A>,
        settings: Settings,
        mut rng: ChaCha8Rng,
    ) -> Result<Self, InvalidSettings> {
        settings.check()?;
        Ok(Self {
            cluster: settings.cluster.as_str().into(),
            settings,
            // An answer to an earlier life is none to this one.
            probing: Probing::new(rng.next_u32()),
            chance: Chance(rng),
            table: Table::new(me),
            rumours: Rumours::default(),
            losses: Losses::default(),
            health: Health::default(),
            seeds: Vec::new(),
            refuge: Vec::new(),
            timers: Timers::new(),
            denied: None,
            phase: Phase::Member,
            counts: Counts::default(),
            broadcasts: 0,
            outputs: VecDeque::new(),
        })
    }

    /// Lets it know these members from the beginning, as one that was there for long. They are told
    /// to nobody, and no event tells of them.
    #[must_use]
    pub fn knowing(mut self, members: impl IntoIterator<Item = Arc<Member<A>>>) -> Self {
        for member in members {
            if self.table.find(&member.life.name).is_none() {
                self.add(Duration::ZERO, member, 0);
            }
        }
        self
    }

    /// This node, as others are to know it.
    #[must_use]
    pub fn me(&self) -> &Member<A> {
        &self.table.me().member
    }

    /// All who are there, this node included, in the order of their names. Who is suspected is
    /// there still.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member<A>>> {
        let there = self.table.iter().filter(|entry| entry.state().is_there());
        there.map(|entry| &entry.member)
    }

    /// What is thought of a member; `None` if nothing is known of it.
    #[must_use]
    pub fn state(&self, name: &NodeName) -> Option<State> {
        Some(self.table.get(self.table.find(name)?).state())
    }

    /// How sure it is by now that a member is gone, from the times at which it was heard from: 1 if
    /// one silence in ten is as long although it is there, 2 for one in a hundred, and so on. It is
    /// for people to look at, and decides nothing. `None` if nothing is known of the member.
    #[must_use]
    pub fn phi(&self, now: Duration, name: &NodeName) -> Option<f64> {
        match self.table.find(name)? {
            ME => Some(0.0),
            place => Some(self.table.get(place).rhythm.phi(now)),
        }
    }

    /// How often a member has contradicted or described itself anew; `None` if nothing is known of
    /// it.
    #[must_use]
    pub fn incarnation(&self, name: &NodeName) -> Option<u32> {
        Some(self.table.get(self.table.find(name)?).incarnation)
    }

    /// By how much this node stretches its times, since it does not trust itself: from 1 to 9.
    #[must_use]
    pub const fn patience(&self) -> u32 {
        self.health.patience()
    }

    /// How often what has happened.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Notes a member that is there, and lets it be probed in its turn.
    pub(super) fn add(&mut self, now: Duration, member: Arc<Member<A>>, incarnation: u32) -> u32 {
        let rhythm = self.rhythm(now);
        let place = self.table.add(member, incarnation, rhythm);
        self.probing.add(place, &mut self.chance.0);
        self.see_seed(place);
        place
    }

    /// Notes whether a member is where a seed is.
    pub(super) fn see_seed(&mut self, place: u32) {
        let address = &self.table.get(place).member.address;
        let mut seeds = self.seeds.iter_mut();
        if let Some(seed) = seeds.find(|(seed, _)| seed == address) {
            seed.1 = place;
        }
    }

    /// How often somebody new will be heard from: each node is asked by another one once a period,
    /// and asks one.
    pub(super) fn rhythm(&self, now: Duration) -> Rhythm {
        let gap = self.settings.period * (self.table.there() as u32).div_ceil(2);
        Rhythm::new(now, gap)
    }

    pub(super) fn event(&mut self, event: Event<A>) {
        self.output(Output::Event(event));
    }

    fn output(&mut self, output: Output<A>) {
        if self.phase != Phase::Over {
            self.outputs.push_back(output);
        }
    }

    /// Sends this with what is new.
    pub(super) fn send(&mut self, to: A, body: Body<A>) {
        let (table, sends) = (&self.table, self.settings.sends(self.table.there()));
        let bytes = self.settings.news;
        let news = self
            .rumours
            .take(bytes, sends, |place| table.get(place).news());
        self.send_with(to, body, news);
    }

    /// Sends this with these news alone.
    pub(super) fn send_with(&mut self, to: A, body: Body<A>, news: Vec<News<A>>) {
        let message = Message {
            version: VERSION,
            cluster: Arc::clone(&self.cluster),
            from: self.me().life.clone(),
            body,
            news,
        };
        self.output(Output::Send(to, message));
    }

    /// Something is new of this member: all are to hear it.
    pub(super) fn tell_of(&mut self, now: Duration, place: u32) {
        self.rumours.tell_of(place);
        self.spread_soon(now);
    }

    /// At once if nothing was told for a round: so news are with most after a few hops, and not
    /// after as many rounds.
    pub(super) fn spread_soon(&mut self, now: Duration) {
        if self.timers.get(&Timer::Spread).is_none() {
            self.timers.set(Timer::Spread, now);
        }
    }

    /// This node is no member any more, and says nothing more.
    pub(super) fn end(&mut self, event: Event<A>) {
        self.event(event);
        self.phase = Phase::Over;
    }

    /// Has done what there was to do.
    fn settle(&mut self, now: Duration) {
        match self.phase {
            Phase::Over => self.timers = Timers::new(),
            Phase::Member | Phase::Leaving => self.tell_losses(now, false),
        }
    }

    fn due(&mut self, now: Duration, timer: Timer) {
        match timer {
            Timer::Period => self.begin_period(now),
            Timer::Unanswered => self.ask_others(),
            Timer::Spread => self.spread(now),
            Timer::Search => self.search(now),
            Timer::Losses => self.tell_losses(now, true),
            Timer::Relay(number) => self.give_up_relay(number),
            Timer::Suspicion(place) => self.lose(now, place),
            Timer::Forget(place) => self.forget(place),
        }
    }
}

impl<A: Clone + Eq> Machine for Gossip<A> {
    type Input = Input<A>;
    type Output = Output<A>;

    fn handle(&mut self, now: Duration, input: Input<A>) {
        if self.phase == Phase::Over && !matches!(input, Input::Reclaim(_)) {
            return;
        }
        match input {
            Input::Join(seeds) => {
                self.seeds = seeds.into_iter().map(|seed| (seed, ME)).collect();
                (0..self.table.places()).for_each(|place| self.see_seed(place));
                self.begin_period(now);
                self.timers
                    .set(Timer::Search, now.saturating_add(self.settings.search));
            }
            Input::Received { from, message } => self.receive(now, from, message),
            Input::Malformed { from, error } => {
                self.counts.refused += 1;
                self.event(Event::Malformed(from, error));
            }
            Input::Describe(profile) => self.describe(now, profile),
            Input::Broadcast(body) => self.broadcast(now, body),
            Input::Leave => self.leave(now),
            Input::Reclaim(epoch) => self.reclaim(now, epoch),
        }
        self.settle(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_due(now) {
            self.due(now, timer);
        }
        self.settle(now);
    }

    fn poll_output(&mut self) -> Option<Output<A>> {
        self.outputs.pop_front()
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next()
    }
}
