//! The classification of SQLSTATE codes, which all drivers share.

use crate::classification::Classification;

/// The SQLSTATE code for a write on a standby, or in a read-only transaction.
pub(super) const READ_ONLY: &str = "25006";

/// The SQLSTATE code for a statement that needs a transaction block, outside one.
pub(super) const NO_TRANSACTION: &str = "25P01";

/// The SQLSTATE code for a savepoint that does not exist.
pub(super) const NO_SAVEPOINT: &str = "3B001";

/// Classifies the SQLSTATE `code`, assuming that the statement could have committed, as `COMMIT` or
/// a statement outside a transaction block can. The codes are from appendix A of the PostgreSQL
/// manual.
pub(super) fn classify(code: &str) -> Classification {
    match code {
        // A serialization failure, a deadlock, or an unavailable lock.
        "40001" | "40P01" | "55P03" => Classification::Conflict,
        // The server did not accept the connection.
        "08001" | "08004" | "28000" | "28P01" | "3D000" | "53300" | "57P03" => {
            Classification::Refused
        }
        // The server rolled back a write on a standby, or a canceled statement.
        READ_ONLY | "57014" => Classification::Refused,
        // The session timed out, or the server does not know the result.
        "25P03" | "25P04" | "40003" => Classification::Unknown,
        _ => match code.get(..2) {
            // These can end the session, or the server, after the commit record was written.
            Some("08" | "53" | "57" | "58" | "XX") => Classification::Unknown,
            _ => Classification::Ignored,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_can_follow_a_commit_have_an_unknown_outcome() {
        for code in [
            "08007", "08P01", "40003", "53100", "57P02", "58030", "XX000",
        ] {
            assert_eq!(classify(code), Classification::Unknown, "{code}");
        }
    }

    #[test]
    fn unlisted_and_malformed_codes_are_ignored() {
        for code in ["P0001", "40002", "", "5", "5é"] {
            assert_eq!(classify(code), Classification::Ignored, "{code}");
        }
    }
}
