//! The HTTP inspection routes of a system.

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use greenroom::System;
use greenroom::prelude::*;
use tower::ServiceExt;

struct Echo;

#[actor]
impl Echo {
    #[started]
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        if ctx.path().as_str() == "/user/echo" {
            ctx.spawn("child", || Self).await?;
        }
        Ok(())
    }

    #[message]
    fn echo(&mut self, number: u32) -> u32 {
        number
    }
}

async fn get(system: &System, path: &str) -> (StatusCode, String) {
    let request = Request::get(path)
        .body(Body::empty())
        .expect("valid request");
    let response = system
        .routes()
        .oneshot(request)
        .await
        .expect("router responds");
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX)
        .await
        .expect("body is readable");
    (
        status,
        String::from_utf8(body.to_vec()).expect("body is UTF-8"),
    )
}

#[tokio::test]
async fn actor_tree_is_served_as_json() {
    let system = System::new("shown");
    let echo = system.spawn("echo", || Echo).await.expect("actor starts");
    echo.echo(1).await.expect("actor replies");
    let (status, full_tree) = get(&system, "/actors").await;
    assert_eq!(status, StatusCode::OK);
    for fragment in [
        r#""system":"shown","count":3"#,
        concat!(
            r#""path":"/user/echo","tree_depth":1,"state":"running","#,
            r#""queued":0,"capacity":1024,"handled":1"#,
        ),
        r#""path":"/user/echo/child""#,
        r#""dead_letters":[]"#,
    ] {
        assert!(
            full_tree.contains(fragment),
            "{fragment} is not in {full_tree}"
        );
    }
    let (_, shallow) = get(&system, "/actors?max_depth=1").await;
    assert!(
        shallow.contains(r#""count":3"#) && !shallow.contains("child"),
        "{shallow}"
    );
    let (_, root_only) = get(&system, "/actors?max_children=0").await;
    assert!(
        root_only.contains(r#""path":"/user""#) && !root_only.contains("echo"),
        "{root_only}"
    );
    assert_eq!(
        get(&system, "/actors?max_depth=x").await.0,
        StatusCode::BAD_REQUEST
    );
}
