//! What users of a cluster notice of its membership: real nodes in one thread, with faults.

mod broadcast_and_leave;
mod failure_detection;
mod random_faults;
mod split_brain;
mod support;
