//! Tests of the public API of `greenroom-durable`.

// The code that `#[actor]` and `#[entity]` generate refers to `::greenroom`, which this crate
// stands in for.
extern crate self as greenroom;

use greenroom_actor::*;
use greenroom_durable as durable;

mod backup;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../../protocols/tests/protocols/two_phase/bank.rs"]
mod bank;
mod disk_state;
mod entities;
#[path = "../../../protocols/tests/protocols/fatal.rs"]
mod fatal;
#[path = "../../../protocols/tests/protocols/sharding/idle.rs"]
mod idle;
mod inspect;
mod operations;
#[allow(dead_code, reason = "shared with another test target")]
#[path = "../../../protocols/tests/protocols/replicated_log/support.rs"]
mod replicas;
mod saga;
mod stored_values;
#[path = "../../src/tests/test_store.rs"]
mod test_store;
