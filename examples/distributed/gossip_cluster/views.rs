//! Compares the membership views of the nodes.

use std::collections::BTreeSet;

use greenroom_launcher::ProcessCluster;

use crate::node::{MemberView, Members};

fn member_view(
    cluster: &ProcessCluster<Members>,
    observer: usize,
    subject: usize,
) -> Option<&MemberView> {
    let name = &cluster.nodes()[subject].name;
    cluster.status(observer)?.get(name)
}

/// Returns whether all `nodes` see `message` in the metadata of `subject`.
pub fn all_received(
    cluster: &ProcessCluster<Members>,
    nodes: &[usize],
    subject: usize,
    message: &str,
) -> bool {
    let has_received = |observer| {
        member_view(cluster, observer, subject).is_some_and(|view| view.message == message)
    };
    nodes.iter().copied().all(has_received)
}

/// Returns the generation of `subject` as seen by `observer`.
pub fn generation(
    cluster: &ProcessCluster<Members>,
    observer: usize,
    subject: usize,
) -> Option<u64> {
    Some(member_view(cluster, observer, subject)?.generation)
}

/// Returns whether all `nodes` see exactly `nodes` as members, with the same generations.
pub fn views_agree(cluster: &ProcessCluster<Members>, nodes: &[usize]) -> bool {
    let mut distinct_views = BTreeSet::new();
    for &node in nodes {
        let members = cluster.status(node).into_iter().flatten();
        let generations: Vec<_> = members
            .map(|(name, view)| (name, view.generation))
            .collect();
        distinct_views.insert(generations);
    }

    let expected: BTreeSet<_> = nodes
        .iter()
        .map(|&node| &cluster.nodes()[node].name)
        .collect();
    let seen: BTreeSet<_> = distinct_views
        .iter()
        .flatten()
        .map(|(name, _)| *name)
        .collect();
    distinct_views.len() == 1 && seen == expected
}
