//! What each SQLSTATE code of PostgreSQL means, for the pipelines and for a cluster's own stores.

use self::Cause::{Lasting, Transient};
use crate::classification::Classification::{self, Conflict, Ignored, Refused, Unknown};

/// Whether the cause of an error can end without a change of the program or its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Transient,
    Lasting,
}

/// Codes, or their classes, from appendix A of the PostgreSQL manual. The first match decides.
const MEANINGS: &[(&[&str], Classification, Cause)] = &[
    // A serialization failure, a deadlock, or an unavailable lock.
    (&["40001", "40P01", "55P03"], Conflict, Transient),
    // The server is full, starts or stops.
    (&["08001", "08004", "53300", "57P03"], Refused, Transient),
    // It does not know the role, the password or the database.
    (&["28000", "28P01", "3D000"], Refused, Lasting),
    // It has rolled back a write on a standby, or a canceled statement.
    (&["25006", "57014"], Refused, Transient),
    // The session timed out, or the server does not know the result.
    (&["25P03", "25P04", "40003"], Unknown, Transient),
    // These can end the session, or the server, after the commit record was written.
    (&["08", "53", "57"], Unknown, Transient),
    // So can these. Supavisor, Neon's proxy and PgCat also report a full pool with them.
    (&["58000", "XX000"], Unknown, Transient),
    // The server's files are damaged.
    (&["58", "XX"], Unknown, Lasting),
];

fn meaning(code: &str) -> (Classification, Cause) {
    let mut rows = MEANINGS.iter();
    let row = rows.find(|(prefixes, ..)| prefixes.iter().any(|prefix| code.starts_with(prefix)));
    row.map_or((Ignored, Lasting), |&(_, class, cause)| (class, cause))
}

/// Classifies `code`, assuming that the statement could have committed, as `COMMIT` or a statement
/// outside a transaction block can.
#[cfg(any(feature = "sqlx", feature = "tokio-postgres", test))]
pub(crate) fn classify(code: &str) -> Classification {
    meaning(code).0
}

/// Returns whether a request that has failed with `code` may succeed later, on a new connection.
/// It may have had its effect.
#[cfg(any(feature = "unstable", test))]
#[must_use]
pub fn is_transient(code: &str) -> bool {
    meaning(code).1 == Transient
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_can_follow_a_commit_have_an_unknown_outcome() {
        for code in [
            "08007", "08P01", "40003", "53100", "57P02", "58030", "XX000",
        ] {
            assert_eq!(classify(code), Unknown, "{code}");
        }
    }

    #[test]
    fn errors_of_poolers_and_timeouts_pass_and_a_wrong_password_does_not() {
        for code in ["XX000", "58000", "25P04", "08P01", "57P01", "40001"] {
            assert!(is_transient(code), "{code}");
        }
        for code in ["28P01", "3D000", "42501", "XX001", "23505"] {
            assert!(!is_transient(code), "{code}");
        }
    }

    #[test]
    fn unlisted_and_malformed_codes_are_ignored() {
        for code in ["P0001", "40002", "", "5", "5é"] {
            assert_eq!(classify(code), Ignored, "{code}");
        }
    }
}
