//! [`Seat`]: which node a process is.

use std::env;

use greenroom::remote::{Node, NodeBuilder};

/// Where a process finds its seat.
pub(super) const SEAT: &str = "GREENROOM_EXAMPLE_SEAT";

/// Which node a process is, and the ways from it to all others.
pub struct Seat {
    number: usize,
    /// Where it listens.
    own: String,
    ways: Vec<String>,
}

impl Seat {
    /// Of this process; the one that somebody has started has none, and starts the others.
    pub fn taken() -> Option<Self> {
        let seat = env::var(SEAT).ok()?;
        let mut words = seat.split(' ').map(str::to_owned);
        Some(Self {
            number: words.next()?.parse().ok()?,
            own: words.next()?,
            ways: words.collect(),
        })
    }

    pub fn name(&self) -> String {
        name_of(self.number)
    }

    /// The names of all nodes, this one too. They are their addresses as well.
    pub fn all(&self) -> impl Iterator<Item = String> {
        (0..self.ways.len()).map(name_of)
    }

    /// The node of this seat, which reaches each other one by a way that can be cut.
    pub fn bind(&self) -> NodeBuilder {
        let ways: Vec<_> = self.all().zip(self.ways.clone()).collect();
        Node::bind(self.name(), &self.own).route(move |address| {
            let way = ways.iter().find(|(name, _)| name == address);
            way.map_or(address, |(_, way)| way).to_owned()
        })
    }
}

pub(super) fn name_of(number: usize) -> String {
    format!("node-{}", number + 1)
}
