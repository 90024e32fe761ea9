//! Convergence checker: all nodes have the same view.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use super::Violation;
use crate::node::NodeId;

/// Checks that all nodes in `views` have the same view.
///
/// # Errors
///
/// Returns a [`Violation`] that lists each distinct view with its nodes, the most common view
/// first.
///
/// ```
/// use greenroom_sim::{NodeId, check::converged};
///
/// let views = [(NodeId(0), ["a", "b"]), (NodeId(1), ["a", "c"]), (NodeId(2), ["a", "b"])];
/// assert_eq!(
///     converged(views).unwrap_err().to_string(),
///     "nodes have not converged:\n  0, 2: [\"a\", \"b\"]\n  1: [\"a\", \"c\"]\n"
/// );
/// ```
pub fn converged<V: Ord + Debug>(
    views: impl IntoIterator<Item = (NodeId, V)>,
) -> Result<(), Violation> {
    let mut nodes_by_view: BTreeMap<V, Vec<String>> = BTreeMap::new();
    for (node, view) in views {
        nodes_by_view
            .entry(view)
            .or_default()
            .push(node.0.to_string());
    }

    if nodes_by_view.len() < 2 {
        return Ok(());
    }

    let mut nodes_by_view: Vec<_> = nodes_by_view.into_iter().collect();
    nodes_by_view.sort_by_key(|(_, nodes)| Reverse(nodes.len()));

    let mut text = "nodes have not converged:\n".to_owned();
    for (view, nodes) in nodes_by_view {
        writeln!(text, "  {}: {view:?}", nodes.join(", ")).expect("writing to a String succeeds");
    }

    Err(Violation(text))
}
