//! The data of every released format must open, and that of a later one must be refused.
//!
//! Never change an archive in this directory. `GREENROOM_GOLDEN=write` creates those with pending
//! work that are missing, with the programs that `.ci/old_nodes` has built.

mod archives;
mod crashes;
mod old_nodes;
mod pending_work;
mod site;
