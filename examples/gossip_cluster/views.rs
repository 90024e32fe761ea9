//! What the nodes know of each other, compared.

use std::collections::BTreeSet;

use ratatui::style::Color;
use ratatui::widgets::Cell;

use crate::member::{Known, Members};
use greenroom_support::processes::{Cluster, Place};

fn known(cluster: &Cluster<Members>, by: usize, of: usize) -> Option<&Known> {
    cluster.known(by)?.get(&cluster.nodes()[of].name)
}

/// Whether each of these nodes has heard this word of another one.
pub fn have_heard(cluster: &Cluster<Members>, nodes: &[usize], of: usize, word: &str) -> bool {
    let knows = |by| known(cluster, by, of).is_some_and(|it| it.word == word);
    nodes.iter().copied().all(knows)
}

/// In which life one node knows another.
pub fn life(cluster: &Cluster<Members>, by: usize, of: usize) -> Option<u64> {
    Some(known(cluster, by, of)?.began)
}

/// Whether each of these nodes knows all of them, in the same lives, and nobody else.
pub fn agree(cluster: &Cluster<Members>, nodes: &[usize]) -> bool {
    let names = nodes.iter().map(|node| &cluster.nodes()[*node].name);
    let names: BTreeSet<_> = names.collect();
    let known = nodes.iter().map(|node| cluster.known(*node));
    let views: BTreeSet<Vec<_>> = known
        .map(|known| {
            known
                .into_iter()
                .flatten()
                .map(|(name, it)| (name, it.began))
                .collect()
        })
        .collect();
    let known: BTreeSet<_> = views.iter().flatten().map(|(name, _)| *name).collect();
    views.len() == 1 && known == names
}

/// What each node knows of one of them.
pub fn row(cluster: &Cluster<Members>, of: &Place<Members>) -> Vec<Cell<'static>> {
    let by = cluster.nodes().iter();
    by.map(|by| {
        by.known
            .as_ref()
            .map_or_else(Cell::default, |known| cell(known.get(&of.name)))
    })
    .collect()
}

/// In words and colours that can be told apart without each other.
fn cell(known: Option<&Known>) -> Cell<'static> {
    let Some(known) = known else {
        return Cell::new("× gone").style(Color::Red);
    };
    let (sign, colour) = match known.is_suspect {
        true => ("? suspect", Color::Yellow),
        false => ("● there", Color::Green),
    };
    let (incarnation, phi, word) = (known.incarnation, known.phi, &known.word);
    Cell::new(format!("{sign} {incarnation}\nphi {phi:.1}\n{word}")).style(colour)
}
