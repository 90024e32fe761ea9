//! Malformed, forged and foreign session tokens.

use std::time::Duration;

use greenroom::testkit::run_cluster;
use greenroom_protocols::consistency::Consistency::{Causal, Linearizable, Sequential};
use greenroom_protocols::consistency::{ConsistencyError, SessionToken};
use tokio::time::Instant;

use super::support::{Nodes, read};

#[test]
fn largest_token_fits_a_cookie_and_malformed_ones_are_rejected() {
    let positions = |count| -> String {
        let position = |log| format!("~{log:030}.{max:x}.{max:x}", max = u64::MAX);
        (0..count).map(position).collect()
    };
    let text = format!("v1~{:030}{}", 0, positions(16));
    let token: SessionToken = text.parse().unwrap();
    assert_eq!(token.to_string(), text);

    let json = serde_json::to_string(&token).unwrap();
    assert_eq!(json, format!("{text:?}"));
    assert_eq!(serde_json::from_str::<SessionToken>(&json).unwrap(), token);
    assert!(serde_json::from_str::<SessionToken>("\"v1\"").is_err());

    for (text, reason) in [
        ("", "does not start"),
        ("v2~", "does not start"),
        ("v1~a\r\nSet-Cookie: b", "name of a log"),
        ("v1~~", "position is invalid"),
        ("v1~~a.1", "position is invalid"),
        ("v1~~é.1.1", "position is invalid"),
        ("v1~~a.1.-1", "position is invalid"),
        ("v1~~a.1.10000000000000000", "position is invalid"),
        ("v1~~a.1.1~a.1.2", "two positions"),
        (format!("v1~{}", positions(17)).as_str(), "too many"),
        ("v1~".repeat(1 << 20).as_str(), "too long"),
    ] {
        let error = text.parse::<SessionToken>().unwrap_err();
        assert!(error.is_invalid_token());
        assert!(error.to_string().contains(reason), "{text}: {error}");
    }
}

#[test]
fn forged_tokens_fail_promptly_and_do_not_affect_other_sessions() {
    let write_first = async |nodes: &Nodes| {
        let mut token = SessionToken::default();
        nodes.log(0, 0).propose(&mut token, 1).await.unwrap();
        token.to_string()
    };

    let foreign = run_cluster(3, async |cluster| {
        write_first(&Nodes::start(cluster).await).await
    });
    run_cluster(4, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let genuine = write_first(&nodes).await;
        let posts = nodes.log(1, 0);
        let replies = nodes.log(1, 1);
        let ahead = ConsistencyError::UnknownPosition("posts".to_owned());
        let started_at = Instant::now();

        for (text, error) in [
            (foreign, ConsistencyError::ForeignToken("posts".to_owned())),
            (format!("{genuine}0"), ahead.clone()),
            (format!("v1~~posts.0.{:x}", u64::MAX), ahead),
        ] {
            let mut token: SessionToken = text.parse().unwrap();
            for level in [Linearizable, Sequential, Causal] {
                assert_eq!(read(&posts, level, &mut token).await, Err(error.clone()));
            }

            for log in [&posts, &replies] {
                assert_eq!(log.propose(&mut token, 9).await, Err(error.clone()));
            }

            assert_eq!(token.to_string(), text);
        }

        let mut token = "v1~~likes.1.1".parse().unwrap();
        let unknown = ConsistencyError::UnknownLog("likes".to_owned());
        assert_eq!(replies.propose(&mut token, 9).await, Err(unknown));
        assert!(started_at.elapsed() < Duration::from_secs(2));

        let mut token = SessionToken::default();
        assert_eq!(read(&replies, Linearizable, &mut token).await, Ok(None));
        assert_eq!(read(&posts, Linearizable, &mut token).await, Ok(Some(1)));
        assert_eq!(token.to_string(), genuine);
    });
}
