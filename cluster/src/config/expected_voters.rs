//! [`ExpectedVoters`]: the value of `cluster.expected_voters`.

use std::collections::BTreeSet;
use std::fmt;

use greenroom::remote::Node;
use greenroom_protocols::replicated_log::NodeName;
use serde::{Deserialize, Serialize};

type Voters = BTreeSet<NodeName>;

/// The voters with which a new cluster starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExpectedVoters {
    /// This many of the nodes, with the lowest names.
    Count(usize),
    Names(Voters),
}

/// The value as an operator writes it. [`ExpectedVoters`] has another form, which nodes exchange.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a number or an array of node names")]
pub(super) enum CountOrNames {
    Count(usize),
    Names(Vec<String>),
}

impl CountOrNames {
    pub(super) fn check(self) -> Result<ExpectedVoters, String> {
        let (count, expected) = match self {
            Self::Count(count) => (count, ExpectedVoters::Count(count)),
            Self::Names(list) => {
                let names = list
                    .iter()
                    .map(|name| name.parse::<NodeName>())
                    .collect::<Result<Voters, _>>()
                    .map_err(|error| error.to_string())?;
                if names.len() < list.len() {
                    return Err("a name is listed twice; list each voter once".to_owned());
                }

                (names.len(), ExpectedVoters::Names(names))
            }
        };

        if count.is_multiple_of(2) || count > Node::MAX_PEERS {
            return Err(format!(
                "use an odd number of voters below {}, such as 3, instead of {count}",
                Node::MAX_PEERS
            ));
        }

        Ok(expected)
    }
}

impl ExpectedVoters {
    /// Returns the voters for a new cluster of `nodes`, or what is missing.
    pub(crate) fn choose(&self, nodes: &BTreeSet<NodeName>) -> Result<Voters, String> {
        match self {
            Self::Count(count) if nodes.len() < *count => Err(format!(
                "found {} of {count} expected voters; start the others",
                nodes.len()
            )),
            Self::Count(count) => Ok(nodes.iter().take(*count).cloned().collect()),
            Self::Names(names) => match names.difference(nodes).next() {
                Some(name) => Err(format!("the expected voter {name} was not found; start it")),
                None => Ok(names.clone()),
            },
        }
    }
}

impl fmt::Display for ExpectedVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Names(names) => {
                let names = names.iter().map(NodeName::as_str);
                f.debug_list().entries(names).finish()
            }
        }
    }
}
