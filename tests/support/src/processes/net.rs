//! [`Net`]: the ways between nodes, each of which can be cut.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use futures::future::try_join_all;
use tokio::process::Command;

use super::hosts::Hosts;
use super::relay::Relay;

/// Nodes are meant by their places, and who is outside by the place after the last.
pub enum Net {
    /// All are on this machine. From each to each node there is a way through this process.
    Relays(Vec<Vec<Relay>>),
    /// Each is on a host of its own.
    Hosts(Hosts),
}

/// Where nodes listen that have a host of their own.
const PORT: u16 = 7_000;

impl Net {
    pub async fn relays(count: usize) -> io::Result<Self> {
        let from = (0..=count).map(|_| try_join_all((0..count).map(|_| Relay::start())));
        Ok(Self::Relays(try_join_all(from).await?))
    }

    pub fn hosts(count: usize) -> io::Result<Self> {
        Ok(Self::Hosts(Hosts::start(count)?))
    }

    /// Where one reaches a node.
    pub fn address(&self, from: usize, node: usize) -> String {
        match self {
            Self::Relays(ways) => ways[from][node].address.to_string(),
            Self::Hosts(hosts) => format!("{}:{PORT}", hosts.address(node)),
        }
    }

    /// Where somebody listens.
    pub fn own_address(&self, who: usize) -> String {
        match self {
            Self::Relays(_) => "127.0.0.1:0".to_owned(),
            Self::Hosts(hosts) => format!("{}:{PORT}", hosts.address(who)),
        }
    }

    /// How the program of a node is started.
    pub fn command(&self, node: usize, program: &Path) -> Command {
        match self {
            Self::Relays(_) => Command::new(program),
            Self::Hosts(hosts) => hosts.command(node, program),
        }
    }

    /// A node listens here now.
    pub fn lead(&self, node: usize, address: SocketAddr) {
        if let Self::Relays(ways) = self {
            for ways in ways {
                ways[node].target.send_replace(Some(address));
            }
        }
    }

    /// Cuts the way from one to a node, or mends it.
    pub fn cut(&mut self, from: usize, node: usize, is_cut: bool) -> io::Result<()> {
        match self {
            Self::Relays(ways) => {
                ways[from][node].is_cut.send_replace(is_cut);
                Ok(())
            }
            Self::Hosts(hosts) => hosts.cut(from, node, is_cut),
        }
    }
}
