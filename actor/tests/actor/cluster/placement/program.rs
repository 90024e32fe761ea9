//! Generates programs whose outcome does not depend on the orders that the guide leaves open.
//!
//! A program runs in rounds. What a member knows changes only between them.

use std::collections::BTreeSet;

use super::member::{Index, Op};
use crate::random_ops::rng::SplitMix64;
use crate::support::ms;

pub(super) const MEMBERS: usize = 8;

/// The member that knows all others at first, and is the only one that they know.
pub(super) const HUB: Index = 0;

/// The members with a small mailbox and a slow handler. They send nothing, so no cycle of full
/// mailboxes can form.
pub(super) const SLOW: [Index; 2] = [6, 7];

/// The round after which the hub ends. From then on, the other nodes are connected to each other,
/// which topics and groups need.
const LAST_ROUND_OF_HUB: usize = 2;

/// The only round in which members leave groups. None joins then, so that the two do not race.
const ROUND_OF_LEAVING: usize = 4;

const ROUNDS: usize = 6;
const MAX_HOPS: usize = 3;

#[derive(Debug)]
pub(super) struct Round {
    /// Each member that starts something, its subject, and what it does.
    pub(super) starts: Vec<(Index, Index, Vec<Op>)>,
    /// The references that each member drops afterward.
    pub(super) forgotten: Vec<Vec<Index>>,
    /// The member that ends afterward.
    pub(super) ending: Option<Index>,
}

struct Generator {
    rng: SplitMix64,
    round: usize,
    known: Vec<BTreeSet<Index>>,
    kept: Vec<BTreeSet<Index>>,
}

pub(super) fn generate(seed: u64) -> Vec<Round> {
    let mut known = vec![BTreeSet::from([HUB]); MEMBERS];
    known[HUB] = (1..MEMBERS).collect();

    let mut generator = Generator {
        rng: SplitMix64::new(seed),
        round: 0,
        known,
        kept: vec![BTreeSet::new(); MEMBERS],
    };
    (0..ROUNDS).map(|number| generator.round(number)).collect()
}

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn pick(&mut self, candidates: impl IntoIterator<Item = Index>) -> Option<Index> {
        let candidates: Vec<_> = candidates.into_iter().collect();
        (!candidates.is_empty()).then(|| candidates[self.below(candidates.len())])
    }

    /// Picks a member that `member` knows, and that may send.
    fn pick_sender(&mut self, member: Index) -> Option<Index> {
        let known = self.known[member].clone();
        self.pick(known.into_iter().filter(|other| !SLOW.contains(other)))
    }

    fn round(&mut self, number: usize) -> Round {
        self.round = number;

        let mut starts = Vec::new();
        for _ in 0..8 {
            let member = if number == 0 {
                HUB
            } else {
                self.below(SLOW[0])
            };
            if let Some(subject) = self.pick(self.known[member].clone()) {
                starts.push((member, subject, self.ops(member, subject, MAX_HOPS)));
            }
        }

        // The hub ends halfway, so that the others depend on what it has passed on.
        let ending = match number {
            LAST_ROUND_OF_HUB => Some(HUB),
            4 => Some(1 + self.below(SLOW[0] - 1)),
            _ => None,
        };

        let forgotten = (0..MEMBERS).map(|member| self.end_round(member, ending));
        let forgotten = forgotten.collect();
        if let Some(ending) = ending {
            self.known[ending].clear();
        }

        Round {
            starts,
            forgotten,
            ending,
        }
    }

    /// Returns the references that `member` drops.
    fn end_round(&mut self, member: Index, ending: Option<Index>) -> Vec<Index> {
        let kept = std::mem::take(&mut self.kept[member]);
        self.known[member].extend(kept);

        let mut forgotten = Vec::from_iter(ending);
        if self.below(3) == 0 {
            forgotten.extend(self.pick(self.known[member].clone()));
        }

        self.known[member].retain(|other| !forgotten.contains(other));
        forgotten
    }

    fn ops(&mut self, member: Index, subject: Index, hops: usize) -> Vec<Op> {
        (0..=self.below(4))
            .filter_map(|_| self.op(member, subject, hops))
            .collect()
    }

    fn op(&mut self, member: Index, subject: Index, hops: usize) -> Option<Op> {
        let group = format!("room:{}", self.below(2));
        let is_connected = self.round > LAST_ROUND_OF_HUB;

        Some(match self.below(16) {
            0..3 => Op::Tell {
                count: 1 + self.below(50) as u32,
                pause: ms(self.below(3) as u64 * 10),
            },
            3 => Op::Ask,
            4 => Op::AskThrough(self.pick_sender(member)?),
            5 if subject != member => Op::Watch,
            5..8 if subject != member => {
                self.kept[member].insert(subject);
                Op::Keep
            }
            8 | 9 if self.round == ROUND_OF_LEAVING => Op::Leave(group),
            8 | 9 => Op::Join(group),
            10 if is_connected => Op::Broadcast(group, 1 + self.below(50) as u32),
            11 if is_connected => Op::Publish(1 + self.below(50) as u32),
            _ => {
                let to = self.pick_sender(member)?;
                let then = self.ops(to, subject, hops.checked_sub(1)?);
                Op::Pass { to, then }
            }
        })
    }
}
