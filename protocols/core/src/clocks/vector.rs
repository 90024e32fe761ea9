//! [`VectorClock`]: which events knew of which.

use std::collections::BTreeMap;

/// How two events stand to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Causality {
    /// The first may have caused the other.
    Before,
    /// The other may have caused the first.
    After,
    /// Neither knew of the other.
    Concurrent,
    /// They are one.
    Equal,
}

/// What an event knew of, by how many events of each node: the clock of Fidge and Mattern (1988).
///
/// It has a number for each node that ever had an event. Nodes come and go: who keeps such clocks
/// for long drops those of nodes that are gone for good with [`retain`](Self::retain).
///
/// ```
/// use greenroom_protocols_core::{Causality, VectorClock};
///
/// let mut one = VectorClock::default();
/// one.tick("a");
/// let (mut left, mut right) = (one.clone(), one.clone());
/// left.tick("a");
/// right.tick("b");
/// assert_eq!(one.compare(&left), Causality::Before);
/// assert_eq!(left.compare(&right), Causality::Concurrent);
///
/// left.merge(&right); // What `a` has heard from `b`.
/// assert_eq!(left.compare(&right), Causality::After);
/// ```
#[doc(alias = "VersionVector")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VectorClock<N> {
    /// No number is zero, so that equal clocks are equal values.
    counters: BTreeMap<N, u64>,
}

impl<N> Default for VectorClock<N> {
    fn default() -> Self {
        Self {
            counters: BTreeMap::new(),
        }
    }
}

impl<N: Ord + Clone> VectorClock<N> {
    /// An event at a node.
    pub fn tick(&mut self, node: N) {
        let count = self.counters.entry(node).or_default();
        *count = count.saturating_add(1);
    }

    /// Knows from now on what the other one knows.
    pub fn merge(&mut self, other: &Self) {
        for (node, count) in &other.counters {
            let current = self.counters.entry(node.clone()).or_default();
            *current = (*current).max(*count);
        }
    }

    /// How many events of a node it knows of.
    #[must_use]
    pub fn get(&self, node: &N) -> u64 {
        self.counters.get(node).copied().unwrap_or_default()
    }

    /// How the event of this clock stands to that of the other one.
    #[must_use]
    pub fn compare(&self, other: &Self) -> Causality {
        match (self.is_dominated_by(other), other.is_dominated_by(self)) {
            (true, true) => Causality::Equal,
            (true, false) => Causality::Before,
            (false, true) => Causality::After,
            (false, false) => Causality::Concurrent,
        }
    }

    fn is_dominated_by(&self, other: &Self) -> bool {
        let mut counters = self.counters.iter();
        counters.all(|(node, count)| *count <= other.get(node))
    }

    /// Forgets nodes. Clocks can be compared as long as both have forgotten the same.
    pub fn retain(&mut self, mut predicate: impl FnMut(&N) -> bool) {
        self.counters.retain(|node, _| predicate(node));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    type History = BTreeSet<(usize, u64)>;

    /// Events on four nodes, each with its clock and with all events that it knew of.
    fn run(steps: &[(usize, Option<usize>)]) -> Vec<(VectorClock<usize>, History)> {
        let mut nodes = vec![(VectorClock::default(), History::new()); 4];
        let mut events = Vec::new();
        for (node, from) in steps {
            if let Some((clock, history)) = from.map(|from| nodes[from].clone()) {
                nodes[*node].0.merge(&clock);
                nodes[*node].1.extend(history);
            }
            let (clock, history) = &mut nodes[*node];
            clock.tick(*node);
            history.insert((*node, clock.get(node)));
            events.push((clock.clone(), history.clone()));
        }
        events
    }

    proptest! {
        #[test]
        fn compare_matches_causal_history(
            steps in prop::collection::vec((0..4_usize, prop::option::of(0..4_usize)), 1..40)
        ) {
            let events = run(&steps);
            for (clock, history) in &events {
                for (other, other_history) in &events {
                    let expected = match (history.is_subset(other_history), other_history.is_subset(history)) {
                        (true, true) => Causality::Equal,
                        (true, false) => Causality::Before,
                        (false, true) => Causality::After,
                        (false, false) => Causality::Concurrent,
                    };
                    prop_assert_eq!(clock.compare(other), expected);
                }
            }
        }
    }

    #[test]
    fn retain_removes_a_node_completely() {
        let mut original = VectorClock::default();
        original.tick('a');
        let mut other = original.clone();
        other.tick('b');
        other.retain(|node| *node != 'b');
        assert_eq!(original, other);
    }
}
