//! Compares the membership views of the nodes.

use std::collections::BTreeSet;

use greenroom_launcher::ProcessCluster;

use crate::node::{MemberView, Members};

fn member_view(
    cluster: &ProcessCluster<Members>,
    observer: usize,
    subject: usize,
) -> Option<&MemberView> {
    cluster
        .status(observer)?
        .get(&cluster.nodes()[subject].name)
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
    let names = nodes.iter().map(|node| &cluster.nodes()[*node].name);
    let names: BTreeSet<_> = names.collect();

    let reports = nodes.iter().map(|node| cluster.status(*node));
    let views: BTreeSet<Vec<_>> = reports
        .map(|members| {
            members
                .into_iter()
                .flatten()
                .map(|(name, view)| (name, view.generation))
                .collect()
        })
        .collect();

    let seen: BTreeSet<_> = views.iter().flatten().map(|(name, _)| *name).collect();
    views.len() == 1 && seen == names
}
