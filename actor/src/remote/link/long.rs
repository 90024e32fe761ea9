//! [`Long`] and [`Parts`]: bodies that are too long for one frame go in parts, between which others
//! go too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::flow::{BODY, Overrun};
use crate::remote::landing::after::After;
use crate::remote::wire::{Head, PREFIX, Parcel, To};

/// The most bytes of a body in one frame: on a slow network of 10 Mbit/s it holds up others for
/// 50 ms.
pub(in crate::remote) const PART: usize = 64 << 10;

/// How many long bodies are on their way at a time; the next wait. The other side keeps so many
/// incomplete.
const AT_ONCE: usize = 16;

/// Parcels that wait until it is their turn to be written, by where they go.
#[derive(Default)]
pub(in crate::remote) struct Long {
    /// Each begins with a long one. What goes to the same place after it stays behind it.
    queues: BTreeMap<To, VecDeque<Parcel>>,
    /// What is done once the last of a queue is written.
    held: BTreeMap<To, Vec<Arc<After>>>,
    /// Whose next part is written next; those behind the first few have not begun.
    turns: VecDeque<To>,
    bytes: usize,
}

impl Long {
    /// Keeps a parcel that has to wait; hands out one that can be written at once.
    pub(in crate::remote) fn keep(&mut self, parcel: Parcel) -> Option<Parcel> {
        let is_long = parcel.body.len() > PART;
        if !is_long && self.turns.is_empty() {
            return Some(parcel);
        }
        let Some(to) = parcel.to() else {
            return Some(parcel);
        };
        if !is_long && !self.queues.contains_key(&to) {
            return Some(parcel);
        }
        self.bytes += parcel.body.len();
        let queue = self.queues.entry(to).or_default();
        if queue.is_empty() {
            self.turns.push_back(to);
        }
        queue.push_back(parcel);
        None
    }

    /// The next to be written: a part, or a parcel of which no more is left than fits.
    pub(in crate::remote) fn pop(&mut self) -> Option<Parcel> {
        let to = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&to)?;
        let first = queue.front_mut()?;
        let next = if first.body.len() > PART {
            // What is written in part is written to its end, whatever becomes of the connection.
            first.is_kept = true;
            Some(Parcel::new(Head::Part(to), first.body.split_to(PART)))
        } else {
            queue.pop_front()
        };
        match queue.is_empty() {
            true => drop((self.queues.remove(&to), self.held.remove(&to))),
            false => self.turns.insert(self.turns.len().min(AT_ONCE - 1), to),
        }
        self.bytes -= next.as_ref().map_or(0, |next| next.body.len());
        next
    }

    /// Holds something until all these are written.
    pub(in crate::remote) fn hold(&mut self, after: &Arc<After>) {
        for to in &self.turns {
            self.held.entry(*to).or_default().push(Arc::clone(after));
        }
    }

    pub(in crate::remote) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(in crate::remote) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Gives up all of them.
    pub(in crate::remote) fn give_up(&mut self) -> impl Iterator<Item = Parcel> + use<> {
        let Self { queues, .. } = std::mem::take(self);
        queues.into_values().flatten()
    }
}

/// Bodies of which a part has come.
#[derive(Default)]
pub(in crate::remote) struct Parts(BTreeMap<To, Vec<u8>>);

impl Parts {
    pub(in crate::remote) fn add(&mut self, to: To, part: &[u8]) -> Result<(), Overrun> {
        let is_new = !self.0.contains_key(&to);
        if is_new && self.0.len() >= AT_ONCE {
            return Err(Overrun);
        }
        let body = self.0.entry(to).or_default();
        body.extend_from_slice(part);
        match body.len() as u64 > BODY + PREFIX as u64 {
            true => Err(Overrun),
            false => Ok(()),
        }
    }

    /// A parcel with all of its body, whose last part has come with it.
    pub(in crate::remote) fn join(&mut self, parcel: Parcel) -> Result<Parcel, Overrun> {
        if self.0.is_empty() {
            return Ok(parcel);
        }
        let Some(to) = parcel.to().filter(|to| self.0.contains_key(to)) else {
            return Ok(parcel);
        };
        self.add(to, &parcel.body)?;
        let body = self.0.remove(&to).unwrap_or_default();
        Ok(Parcel::new(parcel.head, Bytes::from(body)))
    }

    pub(in crate::remote) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn answer(number: u64, length: usize) -> Parcel {
        let mut body = vec![0; length];
        // So that parts that change places are found out.
        for (at, part) in body.chunks_mut(PART / 2).enumerate() {
            part[0] = number as u8;
            part[part.len() / 2] = at as u8;
        }
        Parcel::new(Head::Answer(number % 40), body.into())
    }

    proptest! {
        #[test]
        fn all_arrive_whole_and_in_order_and_short_ones_do_not_wait(
            lengths in prop::collection::vec((0..60_u64, 0..5 * PART), 1..40)
        ) {
            let (mut long, mut parts) = (Long::default(), Parts::default());
            let mut arrived: BTreeMap<_, Vec<_>> = BTreeMap::new();
            let mut sent = arrived.clone();
            let mut arrive = |parcel: Parcel| {
                assert!(parcel.body.len() <= PART);
                match parcel.head {
                    Head::Part(to) => parts.add(to, &parcel.body).expect("it keeps to the rules"),
                    _ => {
                        let whole = parts.join(parcel).expect("it keeps to the rules");
                        arrived.entry(whole.to()).or_default().push(whole.body);
                    }
                }
            };
            for (number, length) in lengths {
                let parcel = answer(number, length);
                sent.entry(parcel.to()).or_default().push(parcel.body.clone());
                long.keep(parcel).into_iter().for_each(&mut arrive);
                long.pop().into_iter().for_each(&mut arrive);
            }
            while let Some(next) = long.pop() {
                arrive(next);
            }
            prop_assert_eq!(long.bytes(), 0);
            prop_assert_eq!(arrived, sent);
        }
    }

    #[test]
    fn a_short_one_goes_between_the_parts_of_a_long_one() {
        let mut long = Long::default();
        assert_eq!(long.keep(answer(1, 3 * PART)), None);
        assert!(long.pop().is_some_and(|part| part.body.len() == PART));
        assert!(long.keep(answer(2, 10)).is_some());
        assert_eq!(
            long.keep(answer(1, 10)),
            None,
            "it waits for the one before it"
        );
    }

    #[test]
    fn more_than_was_agreed_is_not_kept() {
        let mut parts = Parts::default();
        for number in 0..AT_ONCE as u64 {
            assert_eq!(parts.add(To::Answer(number), &[0]), Ok(()));
        }
        assert_eq!(parts.add(To::Answer(99), &[0]), Err(Overrun));
        let mut parts = Parts::default();
        let fit = BODY as usize / PART;
        let added = (0..=fit).map(|_| parts.add(To::Answer(0), &[0; PART]));
        assert_eq!(added.filter(Result::is_ok).count(), fit);
    }
}
