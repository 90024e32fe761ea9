//! The `Outcome` that each send and ask error reports.

use greenroom::{AskError, Failure, Outcome, SendError, TrySendError};

#[test]
fn send_errors_are_refused_and_return_the_message_unless_lost() {
    let errors = [
        SendError::Timeout(7),
        SendError::Full(7),
        SendError::SelfFull(7),
        SendError::Stopped(7),
        SendError::Unprocessable(7),
        SendError::ZeroTimeout(7),
        SendError::Lost,
    ];

    for error in errors {
        let is_lost = error == SendError::Lost;
        assert_eq!(error.outcome(), Outcome::Refused);
        assert_eq!(
            format!("{error}"),
            format!("{}", error.clone().without_message())
        );
        assert!(
            !format!("{error:?}").contains('7'),
            "`Debug` should not print the message"
        );
        assert_eq!(error.into_message(), (!is_lost).then_some(7));
    }
}

#[test]
fn try_send_errors_are_refused_and_return_the_message_unless_lost() {
    let errors = [
        TrySendError::Full(7),
        TrySendError::Stopped(7),
        TrySendError::Unprocessable(7),
        TrySendError::Lost,
    ];

    for error in errors {
        let is_lost = error == TrySendError::Lost;
        assert_eq!(error.outcome(), Outcome::Refused);
        let text = error.clone().without_message().to_string();
        assert_eq!(text, error.to_string());
        assert_eq!(error.into_message(), (!is_lost).then_some(7));
    }
}

#[test]
fn ask_errors_are_refused_unless_the_handler_may_have_started() {
    let refused = [
        AskError::Full,
        AskError::SelfFull,
        AskError::Stopped,
        AskError::Displaced,
        AskError::Expired,
        AskError::Unprocessable,
        AskError::ZeroTimeout,
    ];

    for error in refused {
        assert_eq!(error.outcome(), Outcome::Refused, "{error:?}");
    }

    let unknown = [
        AskError::Timeout,
        AskError::NoReply,
        AskError::Failed(Failure::message("broken")),
        AskError::Killed,
    ];

    for error in unknown {
        assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
    }
}
