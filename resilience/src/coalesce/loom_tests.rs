//! Loom tests of validity tokens, which are read without holding the table lock.

use std::collections::HashMap;

use loom::sync::Arc;
use loom::thread;

use super::SingleFlightConfig;
use super::flight_table::{FlightTable, Waiter, forget};
use crate::sync_primitives::Mutex;

/// A caller joins the existing flight if and only if `forget` has not invalidated its token.
#[test]
fn caller_after_forget_starts_new_flight() {
    loom::model(|| {
        let table: Arc<FlightTable<u8, u8>> = Arc::new(Mutex::new(HashMap::new()));
        let config = SingleFlightConfig::new(2);
        let other = Arc::clone(&table);
        let forgetting_thread = thread::spawn(move || forget(&other, &7));
        let first = Waiter::join(&table, &config, &7).expect("below capacity");
        let token = first.flight.token.clone();
        let was_invalidated = token.is_invalidated();
        forgetting_thread.join().expect("no panic");
        assert!(!was_invalidated || token.is_invalidated(), "stays invalid");

        let second = Waiter::join(&table, &config, &7).expect("below capacity");
        let is_same = std::sync::Arc::ptr_eq(&first.flight, &second.flight);
        assert_eq!(is_same, !token.is_invalidated());
        assert!(!second.flight.token.is_invalidated());
    });
}
