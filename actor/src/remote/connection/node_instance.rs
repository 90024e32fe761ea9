//! [`Instance`]: identifies the process behind a node name.

use std::fmt;
use std::net::SocketAddr;

use greenroom_machine::NodeGeneration;

/// The identity of one process that runs a node. It tells apart processes with the same node name.
#[derive(Clone)]
pub(in crate::remote) struct Instance {
    pub(in crate::remote) generation: NodeGeneration,
    /// The address that the process listens on. Used only in messages to the operator.
    pub(in crate::remote) address: String,
}

impl Instance {
    /// Parses the `Display` form, and ignores further fields. A wildcard IP address is replaced
    /// with that of `remote`, the other end of the connection.
    pub(super) fn parse(text: &str, remote: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let generation_number: u64 = fields.next()?.parse().ok()?;
        let nonce = fields.next()?.parse().ok()?;
        let address = fields.next()?;

        let generation = NodeGeneration::new(
            generation_number,
            generation_number.saturating_sub(1),
            nonce,
        );

        let ip = remote
            .parse::<SocketAddr>()
            .map(|remote| remote.ip())
            .or_else(|_| remote.parse());
        let address = match (address.parse::<SocketAddr>(), ip) {
            (Ok(bound), Ok(ip)) if bound.ip().is_unspecified() => {
                SocketAddr::new(ip, bound.port()).to_string()
            }
            _ => address.escape_debug().to_string(),
        };

        Some(Self {
            generation,
            address,
        })
    }

    /// Returns `true` if this process started after `other`. Every node breaks ties the same way.
    pub(in crate::remote) fn is_newer_than(&self, other: &Self) -> bool {
        (self.generation.number(), self.generation.nonce())
            > (other.generation.number(), other.generation.nonce())
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} {}",
            self.generation.number(),
            self.generation.nonce(),
            self.address
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_is_replaced_with_the_observed_one() {
        for remote in ["10.0.0.4", "10.0.0.4:9"] {
            let instance = Instance::parse("5 7 0.0.0.0:7401 more", remote).unwrap();
            assert_eq!(instance.to_string(), "5 7 10.0.0.4:7401");
        }
    }
}
