//! The store of the players' points.

use std::collections::BTreeMap;
use std::io;

pub(crate) trait Scores {
    /// Gives `name` a point, and returns the new total.
    fn add_point(&mut self, name: &str) -> io::Result<u32>;
}

#[derive(Default)]
pub(crate) struct MemoryScores(BTreeMap<String, u32>);

impl Scores for MemoryScores {
    fn add_point(&mut self, name: &str) -> io::Result<u32> {
        let points = self.0.entry(name.to_owned()).or_default();
        *points += 1;
        Ok(*points)
    }
}
