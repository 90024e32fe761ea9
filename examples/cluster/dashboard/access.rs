//! Who may inject faults from the dashboard.

use std::net::SocketAddr;

use greenroom::AdminToken;

/// The token that fault requests must carry, and where it came from.
pub enum Access {
    /// All fault requests are rejected.
    ReadOnly,
    Given(String),
    Generated(String),
}

impl Access {
    /// Generates a token if the user gave none, unless the program injects the faults itself.
    pub fn new(token: Option<String>, has_schedule: bool) -> Result<Self, String> {
        if has_schedule {
            return Ok(Self::ReadOnly);
        }
        if let Some(token) = token {
            let checked = token.parse::<AdminToken>();
            checked.map_err(|error| format!("invalid --token: {}", error.reason()))?;
            return Ok(Self::Given(token));
        }

        let mut bytes = [0; 16];
        #[expect(clippy::disallowed_methods, reason = "the token is a secret")]
        getrandom::fill(&mut bytes)
            .map_err(|error| format!("failed to generate a token (see --token): {error}"))?;

        let token = format!("{:032x}", u128::from_le_bytes(bytes));
        Ok(Self::Generated(token))
    }

    /// Returns the link to the dashboard at `address`. A generated token is in the fragment, which
    /// browsers do not send to any server.
    pub fn link(&self, address: SocketAddr) -> String {
        match self {
            Self::Generated(token) => format!("http://{address}/#token={token}"),
            Self::ReadOnly | Self::Given(_) => format!("http://{address}/"),
        }
    }

    /// Returns the token, which is also the admin token of the nodes.
    pub fn token(&self) -> Option<&str> {
        match self {
            Self::ReadOnly => None,
            Self::Given(token) | Self::Generated(token) => Some(token),
        }
    }

    /// Returns whether a request that carries `token` may inject faults.
    pub fn allows(&self, token: Option<&str>) -> bool {
        token.is_some() && token == self.token()
    }
}
