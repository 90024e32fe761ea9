//! Whether all nodes have come to see the same.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use super::Violation;
use crate::node::NodeId;

/// Checks that all these nodes see the same.
///
/// # Errors
///
/// Says which nodes see what, those that are alone with it last.
///
/// ```
/// use greenroom_sim::{NodeId, check::converged};
///
/// let views = [(NodeId(0), ["a", "b"]), (NodeId(1), ["a", "c"]), (NodeId(2), ["a", "b"])];
/// assert_eq!(
///     converged(views).unwrap_err().to_string(),
///     "nodes see different things:\n  0, 2: [\"a\", \"b\"]\n  1: [\"a\", \"c\"]\n"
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
    nodes_by_view.sort_by_key(|(_, nodes)| usize::MAX - nodes.len());
    let mut text = "nodes see different things:\n".to_owned();
    for (view, nodes) in nodes_by_view {
        writeln!(text, "  {}: {view:?}", nodes.join(", ")).expect("a text takes everything");
    }
    Err(Violation(text))
}
