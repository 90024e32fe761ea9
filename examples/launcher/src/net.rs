//! [`Net`]: the network between nodes, in which each link can be blocked.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use futures::future::try_join_all;
use tokio::process::Command;

use super::namespaces::Namespaces;
use super::relay::Relay;

/// A network of `count` nodes, identified by index. The index `count` refers to external clients.
pub enum Net {
    /// All nodes use loopback, and each directed link passes through a relay in this process.
    Relays(Vec<Vec<Relay>>),
    /// Each node has its own network namespace.
    Namespaces(Namespaces),
}

/// The port on which nodes listen inside their namespaces.
const PORT: u16 = 7_000;

impl Net {
    pub async fn with_relays(count: usize) -> io::Result<Self> {
        let rows = (0..=count).map(|_| try_join_all((0..count).map(|_| Relay::start())));
        Ok(Self::Relays(try_join_all(rows).await?))
    }

    pub fn with_namespaces(count: usize) -> io::Result<Self> {
        Ok(Self::Namespaces(Namespaces::create(count)?))
    }

    /// Returns the address at which `from` reaches `node`.
    pub fn address(&self, from: usize, node: usize) -> String {
        match self {
            Self::Relays(relays) => relays[from][node].address.to_string(),
            Self::Namespaces(namespaces) => format!("{}:{PORT}", namespaces.address(node)),
        }
    }

    /// Returns the address that `node` should bind to.
    pub fn listen_address(&self, node: usize) -> String {
        match self {
            Self::Relays(_) => "127.0.0.1:0".to_owned(),
            Self::Namespaces(namespaces) => format!("{}:{PORT}", namespaces.address(node)),
        }
    }

    /// Returns a command that runs `program` as `node`.
    pub fn command(&self, node: usize, program: &Path) -> Command {
        match self {
            Self::Relays(_) => Command::new(program),
            Self::Namespaces(namespaces) => namespaces.command(node, program),
        }
    }

    /// Points all relays for `node` at `address`, where the node now listens.
    pub fn set_target(&self, node: usize, address: SocketAddr) {
        if let Self::Relays(relays) = self {
            for row in relays {
                row[node].target.send_replace(Some(address));
            }
        }
    }

    /// Blocks or unblocks the link from `from` to `node`.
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
