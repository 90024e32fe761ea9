//! What the benchmark needs from a gossip library.

use std::net::{Ipv4Addr, SocketAddr};

/// Virtual time.
pub type Millis = u64;

/// Every node joins through these.
pub const SEED_NODES: [usize; 3] = [0, 1, 2];

/// The key of the metadata that a node changes.
pub const METADATA_KEY: &str = "load";

const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 0);

pub enum Effect<P> {
    Send { to: usize, bytes: usize, packet: P },
    Up(usize),
    Down(usize),
    MetadataChanged(usize),
}

pub struct Setup {
    pub index: usize,
    pub cluster_size: usize,
    pub seed: u64,
    pub now: Millis,
}

impl Setup {
    /// Returns the start as Unix time, so that a generation has its usual size in a packet.
    pub fn unix_millis(&self) -> u64 {
        1_800_000_000_000 + self.now
    }
}

pub trait Node {
    type Packet;

    fn start(setup: &Setup) -> Self;

    fn receive(&mut self, now: Millis, from: usize, packet: Self::Packet);

    fn tick(&mut self, now: Millis);

    fn change_metadata(&mut self, now: Millis);

    fn take_effects(&mut self, now: Millis) -> Vec<Effect<Self::Packet>>;

    fn next_tick(&self) -> Option<Millis>;
}

pub fn address_of(index: usize) -> SocketAddr {
    (
        Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + index as u32),
        7000,
    )
        .into()
}

pub fn index_of(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else {
        unreachable!("all addresses come from `address_of`");
    };
    (address.ip().to_bits() - FIRST_ADDRESS.to_bits()) as usize
}
