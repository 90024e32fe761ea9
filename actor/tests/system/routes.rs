//! The HTTP inspection routes of a system.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use greenroom::System;
use greenroom::prelude::*;
use greenroom::testkit::run_cluster;
use serde_json::{Value, json};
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

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Asks its peer, which may ask it back.
struct Player;

#[actor]
impl Player {
    /// Takes a `Reply`, so that a cycle of these asks lasts until a timeout.
    #[message]
    async fn pass(&mut self, next: Vec<ActorRef<PlayerMsg>>, reply: Reply<bool>) {
        reply.send(next[0].pass(next[1..].to_vec()).await.is_ok());
    }

    #[message]
    async fn rest(&mut self, seconds: u64) {
        assert!(seconds < 100, "it is too long");
        tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
    }
}

async fn get(system: &System, path: &str) -> (StatusCode, String) {
    send(system.routes(), path, "").await
}

async fn send(routes: Router, path: &str, token: &str) -> (StatusCode, String) {
    let request = Request::get(path).header("authorization", format!("Bearer {token}"));
    let request = request.body(Body::empty()).expect("valid request");
    let response = routes.oneshot(request).await.expect("router responds");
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
            r#""path":"/user/EchoMsg#1","tree_depth":1,"state":"running","#,
            r#""queued":0,"capacity":1024,"handled":1"#,
        ),
        r#""path":"/user/EchoMsg#1/EchoMsg#2""#,
        r#""dead_letters":[]"#,
    ] {
        assert!(
            full_tree.contains(fragment),
            "{fragment} is not in {full_tree}"
        );
    }

    let (_, with_names) = send(system.routes_with_keys(), "/actors", "").await;
    assert!(with_names.contains("/user/echo/child"), "{with_names}");

    let (_, shallow) = get(&system, "/actors?max_depth=1").await;
    assert!(
        shallow.contains(r#""count":3"#) && !shallow.contains("#2"),
        "{shallow}"
    );

    let (_, root_only) = get(&system, "/actors?max_children=0").await;
    assert!(
        root_only.contains(r#""path":"/user""#) && !root_only.contains("Echo"),
        "{root_only}"
    );
    assert_eq!(
        get(&system, "/actors?max_depth=x").await.0,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test(start_paused = true)]
async fn dashboard_shows_a_cycle_among_many_actors_and_keys_only_with_the_token() {
    let system = System::new("shown");
    let players = system
        .keyed_actors("secret_players", |_: &String| Player)
        .await;
    let players = players.expect("actors start");
    let player = |key: &str| players.get(&format!("secret-{key}")).expect("a valid key");
    drop(["1", "2", "3", "4"].map(player));

    for (key, seconds) in [("busy", 0), ("hung", 60), ("restarted", 100)] {
        player(key).rest(seconds).await.expect("tell succeeds");
    }

    let [before, a, b] = ["before", "a", "b"].map(player);
    tokio::spawn(async move { before.pass(vec![a.clone(), b, a]).await });
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;

    let routes = system.dashboard(Some(TOKEN.parse().expect("a valid token")));
    let list = async |path: &str, token| {
        let (_, body) = send(routes.clone(), &format!("{path}?max_children=6"), token).await;
        let list: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(body.contains("secret"), token == TOKEN, "{body}");
        list
    };

    let with_keys = list("/dashboard/v1/actors", TOKEN).await;
    let cycle = ["a", "b"].map(|key| format!("/user/secret_players/secret-{key}"));
    assert_eq!(with_keys["cycles"], json!([cycle]));

    let actors = with_keys["actors"].as_array().expect("an array");
    let key = |row: &Value| {
        row["path"]
            .as_str()
            .and_then(|name| Some(name.split_once('-')?.1.to_owned()))
    };
    let keys: Vec<_> = actors.iter().filter_map(key).collect();
    assert_eq!(keys, ["busy", "hung", "restarted", "before", "a", "b"]);
    assert_eq!([2, 3].map(|row| &actors[row]["is_handling"]), [false, true]);

    let without_keys = list("/dashboard/actors", "").await;
    let parent = without_keys["actors"][1]["path"].as_str().expect("a path");
    let cycle = [6, 7].map(|row| format!("{parent}/PlayerMsg#{}", actors[row]["id"]));
    assert_eq!(without_keys["cycles"], json!([cycle]));
    assert_eq!(without_keys["actors"][3]["handler"], "Rest");
    assert_eq!(without_keys["actors"][3]["handler_age_ms"], 1_000.0);
    assert!(!get(&system, "/actors").await.1.contains("secret"));

    for (routes, token, error) in [
        (routes.clone(), "", "missing or wrong"),
        (routes, &TOKEN[1..], "missing or wrong"),
        (system.dashboard(None), TOKEN, "no admin token"),
    ] {
        let (status, body) = send(routes, "/dashboard/v1/actors", token).await;
        assert!(
            status == StatusCode::UNAUTHORIZED && body.contains(error),
            "{body}"
        );
    }
}

#[test]
fn own_actors_are_listed_after_those_of_the_user() {
    run_cluster(1, async |cluster| {
        let start = |system: System, node: greenroom::remote::NodeBuilder| async move {
            (node.start(&system).await.expect("node starts"), system)
        };
        let (_node, system) = cluster.start("one", start).await;

        // Greenroom defines the types of their supervisors too.
        system.pool("pool", 1, || Echo).await.unwrap();
        let keyed = system.keyed_actors("keyed", |_: &u32| Echo);
        keyed.await.unwrap();

        let text = system.inspect().to_string();
        let names: Vec<_> = text
            .lines()
            .filter_map(|line| line.trim().split("  ").next())
            .collect();
        let of_user = ["user", "pool", "worker-0", "keyed"];
        let own = ["Greenroom's own actors", "directory-of-one"];
        assert_eq!(names, [&of_user[..], &own].concat());

        for (query, expected) in [("", 5), ("?max_children=2", 4)] {
            let (_, body) = send(system.routes_with_keys(), &format!("/actors{query}"), "").await;
            let list: Value = serde_json::from_str(&body).expect("JSON");
            let rows = list["actors"].as_array().expect("an array");
            assert_eq!(rows.len(), expected, "{body}");

            for (index, row) in rows.iter().enumerate() {
                let is_directory = row["path"] == "/user/directory-of-one";
                assert_eq!(is_directory, index == 4, "{body}");
                assert_eq!(row["is_internal"], is_directory, "{body}");
            }
        }
    });
}
