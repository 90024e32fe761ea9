//! Exhaustive model checking of the protocol state machines with stateright, at small sizes.

mod paxos;
mod raft;
mod saga;
mod two_phase;
mod two_phase_locking;
