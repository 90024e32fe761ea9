//! The link between two nodes: what one of them wrote is taken once by the other, or its fate is
//! known, whatever becomes of the connections that it goes over.

mod events;
mod frame;
mod ledger;
mod machine;
mod settings;

use events::Peer;
pub(super) use events::{Event, Fate, Input, Output};
pub(super) use frame::{Duplicate, Frame, Hello, Identity, Parcel, Refusal, Resume, Versions};
use ledger::Ledger;
pub(super) use machine::Session;
pub(super) use settings::Settings;

#[cfg(test)]
mod tests;
