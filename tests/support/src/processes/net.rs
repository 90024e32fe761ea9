//! [`Net`]: the ways between nodes, each of which can be cut.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use futures::future::try_join_all;
use tokio::process::Command;

use super::namespaces::Namespaces;
use super::relay::Relay;

/// Nodes are meant by their places, and who is outside by the place after the last.
pub enum Net {
    /// All are on this machine. From each to each node there is a way through this process.
    Relays(Vec<Vec<Relay>>),
    /// Each is on a host of its own.
    Namespaces(Namespaces),
}

/// Where nodes listen that have a host of their own.
const PORT: u16 = 7_000;

impl Net {
    pub async fn with_relays(count: usize) -> io::Result<Self> {
        let from = (0..=count).map(|_| try_join_all((0..count).map(|_| Relay::start())));
        Ok(Self::Relays(try_join_all(from).await?))
    }

    pub fn with_namespaces(count: usize) -> io::Result<Self> {
        Ok(Self::Namespaces(Namespaces::create(count)?))
    }

    /// Where one reaches a node.
    pub fn address(&self, from: usize, node: usize) -> String {
        match self {
            Self::Relays(relays) => relays[from][node].address.to_string(),
            Self::Namespaces(namespaces) => format!("{}:{PORT}", namespaces.address(node)),
        }
    }

    /// Where somebody listens.
    pub fn listen_address(&self, node: usize) -> String {
        match self {
            Self::Relays(_) => "127.0.0.1:0".to_owned(),
            Self::Namespaces(namespaces) => format!("{}:{PORT}", namespaces.address(node)),
        }
    }

    /// How the program of a node is started.
    pub fn command(&self, node: usize, program: &Path) -> Command {
        match self {
            Self::Relays(_) => Command::new(program),
            Self::Namespaces(namespaces) => namespaces.command(node, program),
        }
    }

    /// A node listens here now.
    pub fn set_target(&self, node: usize, address: SocketAddr) {
        if let Self::Relays(relays) = self {
            for row in relays {
                row[node].target.send_replace(Some(address));
            }
        }
    }

    /// Cuts the way from one to a node, or mends it.
    pub fn set_blocked(&mut self, from: usize, node: usize, is_blocked: bool) -> io::Result<()> {
        match self {
            Self::Relays(relays) => {
                relays[from][node].is_blocked.send_replace(is_blocked);
                Ok(())
            }
            Self::Namespaces(namespaces) => namespaces.set_blocked(from, node, is_blocked),
        }
    }
}
