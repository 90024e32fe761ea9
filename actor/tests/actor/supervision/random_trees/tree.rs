//! The shape of a random tree, and the settings of its nodes.

use std::time::Duration;

use crate::random_ops::rng::SplitMix64;
use crate::support::{ms, secs};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    OneForOne,
    Independent,
    OneForAll,
    RestForOne,
}

/// A position in the tree. Each instance of its parent spawns a new actor for it.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) children: Vec<usize>,
    /// The node that `started` calls: the previous sibling of this node or of an ancestor.
    pub(super) dependency: Option<usize>,
    pub(super) is_temporary: bool,
    pub(super) kind: Kind,
    pub(super) max_restarts: u32,
    pub(super) backoff: Duration,
    /// Longer than any handler that does not hang.
    pub(super) handler_timeout: Option<Duration>,
}

/// Returns the nodes of a random tree, the root first.
pub(super) fn random_tree(rng: &mut SplitMix64) -> Vec<Node> {
    let mut nodes = Vec::new();
    add_subtree(&mut nodes, rng, 0, None);
    // The run ends when the root escalates, so it tolerates more restarts.
    nodes[0].max_restarts *= 8;
    nodes[0].is_temporary = true;
    nodes
}

fn add_subtree(
    nodes: &mut Vec<Node>,
    rng: &mut SplitMix64,
    depth: usize,
    mut previous: Option<usize>,
) -> usize {
    use Kind::{Independent, OneForAll, OneForOne, RestForOne};

    let index = nodes.len();
    nodes.push(Node {
        children: Vec::new(),
        dependency: previous.filter(|_| rng.below(3) > 0),
        is_temporary: rng.below(8) == 0,
        kind: rng.choose(&[OneForOne, Independent, OneForAll, RestForOne, RestForOne]),
        max_restarts: rng.choose(&[0, 1, 3, 8]),
        backoff: ms(rng.choose(&[0, 10, 1_000])),
        handler_timeout: rng.choose(&[None, Some(secs(15))]),
    });

    let child_counts: [&[usize]; 4] = [&[2, 3, 4], &[0, 2, 3], &[0, 0, 0, 2], &[0]];
    for _ in 0..rng.choose(child_counts[depth]) {
        let child = add_subtree(nodes, rng, depth + 1, previous);
        nodes[index].children.push(child);
        previous = Some(child);
    }

    index
}
