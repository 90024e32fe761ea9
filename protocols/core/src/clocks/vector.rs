//! Vector clocks.

use std::collections::BTreeMap;

/// The causal relation between two events, as returned by [`VectorClock::compare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Causality {
    /// The first event happened before the second.
    Before,
    /// The second event happened before the first.
    After,
    /// Neither event happened before the other.
    Concurrent,
    /// The two clocks are identical.
    Equal,
}

/// A vector clock, which records the causal history of an event as one counter per node (Fidge and
/// Mattern, 1988).
///
/// The clock has an entry for every node that has ever recorded an event. To limit the size of a
/// long-lived clock, remove permanently departed nodes with [`retain`](Self::retain).
///
/// ```
/// use greenroom_protocols_core::{Causality, VectorClock};
///
/// let mut base = VectorClock::default();
/// base.tick("a");
/// let mut left = base.clone();
/// let mut right = base.clone();
/// left.tick("a");
/// right.tick("b");
/// assert_eq!(base.compare(&left), Causality::Before);
/// assert_eq!(left.compare(&right), Causality::Concurrent);
///
/// left.merge(&right); // Node `a` receives a message from `b`.
/// assert_eq!(left.compare(&right), Causality::After);
/// ```
#[doc(alias = "VersionVector")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VectorClock<N> {
    /// The event counter of each node. Zeros are omitted, so that equivalent clocks compare and
    /// hash as equal.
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
    /// Records an event on `node` by incrementing its counter.
    pub fn tick(&mut self, node: N) {
        let count = self.counters.entry(node).or_default();
        *count = count.saturating_add(1);
    }

    /// Merges `other` into this clock by taking the maximum of each counter.
    pub fn merge(&mut self, other: &Self) {
        for (node, count) in &other.counters {
            let current = self.counters.entry(node.clone()).or_default();
            *current = (*current).max(*count);
        }
    }

    /// Returns the counter of `node`, or 0 if the clock has no entry for it.
    #[must_use]
    pub fn get(&self, node: &N) -> u64 {
        self.counters.get(node).copied().unwrap_or_default()
    }

    /// Returns the causal relation of this clock to `other`.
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
        self.counters
            .iter()
            .all(|(node, count)| *count <= other.get(node))
    }

    /// Removes the nodes for which `predicate` returns `false`. Two clocks remain comparable only
    /// if the same nodes are removed from both.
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

    /// Simulates events on four nodes, and returns the clock and the full causal history of each.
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
                    let is_subset = history.is_subset(other_history);
                    let expected = match (is_subset, other_history.is_subset(history)) {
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
