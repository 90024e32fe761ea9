//! Compares and renders the membership views of the nodes.

use std::collections::BTreeSet;

use ratatui::style::Color;
use ratatui::widgets::Cell;

use crate::node::{MemberView, Members};
use greenroom_support::processes::{NodeHandle, ProcessCluster};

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

/// Returns the table row for `subject`, with one cell per observer.
pub fn row(cluster: &ProcessCluster<Members>, subject: &NodeHandle<Members>) -> Vec<Cell<'static>> {
    let observers = cluster.nodes().iter();
    observers
        .map(|observer| {
            observer
                .status
                .as_ref()
                .map_or_else(Cell::default, |members| cell(members.get(&subject.name)))
        })
        .collect()
}

/// Renders one member. The state is shown as both text and color, so it does not rely on color.
fn cell(view: Option<&MemberView>) -> Cell<'static> {
    let Some(view) = view else {
        return Cell::new("× down").style(Color::Red);
    };
    let (label, color) = match view.is_suspect {
        true => ("? suspect", Color::Yellow),
        false => ("● alive", Color::Green),
    };
    let (incarnation, phi, message) = (view.incarnation, view.phi, &view.message);
    Cell::new(format!("{label} {incarnation}\nphi {phi:.1}\n{message}")).style(color)
}
