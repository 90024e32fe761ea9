//! [`Unfinished`]: what a node has sent before it left, and its actors have not taken yet.

use std::sync::Weak;

use super::inlet::Land;
use crate::remote::line::Line;

/// What a node has sent before it left, and actors have not taken yet. It waits on by itself; this
/// is for who has to end that.
pub(in crate::remote) struct Unfinished(Vec<Weak<dyn Land>>);

impl Unfinished {
    pub(in crate::remote) fn of(line: &Line) -> Self {
        Self(line.take_left())
    }

    /// Whether actors have taken all of it.
    pub(in crate::remote) fn is_done(&mut self) -> bool {
        self.0.retain(|inlet| inlet.strong_count() > 0);
        self.0.is_empty()
    }

    /// Drops it, and counts it.
    pub(in crate::remote) fn give_up(self) {
        let inlets = self.0.iter().filter_map(Weak::upgrade);
        inlets.for_each(|inlet| inlet.give_up());
    }
}
