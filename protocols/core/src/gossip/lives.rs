//! What a node does about what is said of itself.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{NodeEpoch, Timers};
use rand_core::Rng;

use super::machine::{Event, Gossip, Phase, Timer};
use super::member::{Life, State};
use super::message::{Body, News};
use super::probing::Probing;
use super::profile::Profile;
use super::rumours::Rumours;
use super::table::{ME, Table};

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn learn_of_itself(&mut self, now: Duration, life: &Life, news: &News<A>) {
        let (own, me) = (self.table.me().incarnation, self.me());
        match (life.order(&me.life), news) {
            _ if self.phase != Phase::Member => {}
            (Ordering::Less, _) => {}
            (Ordering::Greater, News::Alive(_, rival)) if rival.address != me.address => {
                self.end(Event::Replaced(Arc::clone(rival)));
            }
            // Whose life it is will be heard when it is described, or over.
            (Ordering::Greater, News::Suspect(..)) => {}
            // That was this node, before it was started with a clock that had been set back.
            (Ordering::Greater, _) => self.renew(now, life.epoch),
            (_, News::Suspect(of, ..) | News::Down(of, _)) if *of >= own => {
                self.health.worsen(1);
                self.counts.refuted += 1;
                self.contradict(now, *of);
            }
            (_, News::Alive(of, _)) if *of > own => self.contradict(now, *of),
            // Nobody believes otherwise any more.
            (_, News::Left(_)) => self.renew(now, life.epoch),
            _ => {}
        }
    }

    pub(super) fn reclaim(&mut self, now: Duration, after: NodeEpoch) {
        if self.phase == Phase::Over && self.table.me().state() != State::Left {
            self.phase = Phase::Member;
            self.renew(now, after);
        }
    }

    /// What was said of this node does not hold any more.
    fn contradict(&mut self, now: Duration, what: u32) {
        match what.checked_add(1) {
            Some(number) => {
                self.table.change(ME, |me| me.incarnation = number);
                self.tell_of(now, ME);
            }
            // No node says that much: somebody else did.
            None => self.renew(now, self.me().life.epoch),
        }
    }

    pub(super) fn describe(&mut self, now: Duration, profile: Profile) {
        let mut me = self.me().clone();
        me.profile = profile;
        self.table.change(ME, |entry| entry.member = Arc::new(me));
        self.contradict(now, self.table.me().incarnation);
    }

    /// Says that it goes, and is a member until that is told.
    pub(super) fn leave(&mut self, now: Duration) {
        self.phase = Phase::Leaving;
        for timer in [Timer::Period, Timer::Unanswered, Timer::Search] {
            self.timers.cancel(&timer);
        }
        self.table.set_state(ME, State::Left);
        self.rumours.tell_of(ME);
        self.timers.set(Timer::Spread, now);
    }

    /// How many others are there.
    pub(super) fn others(&self) -> u32 {
        let others = self.table.there() - usize::from(self.phase == Phase::Member);
        others as u32
    }

    /// Somebody speaks who is down to this node. It is told so, and begins another life. But if
    /// this node is down to it too, the cluster was parted: then those of the smaller part do.
    pub(super) fn contest(&mut self, now: Duration, from: A, sender: &Life, body: &Body<A>) {
        let own = (self.others() + 1, self.table.sum_of_all());
        match body {
            Body::Denied { epoch, .. } if *epoch != self.me().life.epoch => {}
            Body::Denied { members, sum, .. } if (*members, *sum) > own => {
                self.yield_to(now, from);
            }
            _ => self.deny(from, sender),
        }
    }

    /// This node is down to somebody who is there. If it is so to all, the next one that it speaks
    /// to says it too, and it begins another life. If the others go on to answer, the one who says
    /// so has missed something, and is to begin another life itself.
    pub(super) fn doubt(&mut self, now: Duration, from: A, sender: &Life) {
        /// Probes that are answered, before it is known that the others don't say so.
        const ANSWERS: u32 = 3;
        match &self.denied {
            _ if self.others() < 2 => self.yield_to(now, from),
            Some((by, answers)) if *by == sender.name => {
                if *answers >= ANSWERS {
                    self.deny(from, sender);
                }
            }
            Some((_, 0)) => self.yield_to(now, from),
            _ => self.denied = Some((sender.name.clone(), 0)),
        }
    }

    pub(super) fn deny(&mut self, to: A, whom: &Life) {
        let denied = Body::Denied {
            epoch: whom.epoch,
            members: self.others() + 1,
            sum: self.table.sum_of_all(),
        };
        self.send_with(to, denied, Vec::new());
    }

    /// Begins another life, as one who is down to this one and to those with it.
    pub(super) fn yield_to(&mut self, now: Duration, to: A) {
        if self.phase == Phase::Member {
            self.renew(now, self.me().life.epoch);
            self.refuge.insert(0, to.clone());
            self.compare_with(to);
        }
    }

    /// Begins another life, later than this one, which knows nothing of what the one before thought
    /// of others.
    fn renew(&mut self, now: Duration, after: NodeEpoch) {
        // Who is down may be there again by now, and know of nobody else.
        let fanout = self.settings.fanout;
        let (near, lost) = (
            self.some(fanout, State::is_there),
            self.some(fanout, |state| state == State::Down),
        );
        let places = near.into_iter().chain(lost);
        let places = places.map(|place| self.table.get(place).member.address.clone());
        self.refuge.splice(..0, places);
        self.refuge.truncate(fanout * 2);
        let before: Vec<_> = self.members().cloned().collect();
        let mut me = self.me().clone();
        let highest = after.life().max(me.life.epoch.life());
        me.life.epoch = NodeEpoch::begin(0, highest, self.chance.0.next_u64());
        let others = before.into_iter().filter(|it| it.life.name != me.life.name);
        others.for_each(|other| self.losses.add(other));
        self.tell_losses(now, true);
        self.event(Event::Renewed(me.life.clone()));
        self.table = Table::new(me);
        self.seeds.iter_mut().for_each(|(_, place)| *place = ME);
        self.rumours = Rumours::default();
        self.probing = Probing::new(self.chance.0.next_u32());
        self.timers = Timers::new();
        self.broadcasts = 0;
        self.denied = None;
        self.timers.set(Timer::Period, now + self.settings.period);
        self.timers
            .set(Timer::Search, now.saturating_add(self.settings.search));
        self.tell_of(now, ME);
    }
}
