//! `GET` on a Redis server in another process, through the `redis` crate.

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::{AsyncCommands, AsyncConnectionConfig, Client};
use greenroom_benches::cases::{Summary, measure};
use greenroom_benches::{BoxError, clock};
use tokio::time::sleep;

use crate::{KEY_COUNT, Rows, Server};

fn start_server() -> Result<(Server, Client), BoxError> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let server = Command::new("redis-server")
        .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
        .args(["--save", ""])
        .stdout(Stdio::null())
        .spawn()
        .map_err(|error| format!("cannot start `redis-server` from PATH; install it: {error}"))?;
    Ok((Server(server), Client::open(("127.0.0.1", port))?))
}

/// Connects, and retries while the server starts.
async fn connect(client: &Client) -> Result<MultiplexedConnection, BoxError> {
    // The default timeout is too short for a loaded machine.
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(4)));
    let started = clock::now();
    loop {
        match client
            .get_multiplexed_async_connection_with_config(&config)
            .await
        {
            Err(_) if started.elapsed() < Duration::from_secs(60) => {
                sleep(Duration::from_millis(10)).await;
            }
            result => return Ok(result?),
        }
    }
}

pub(crate) async fn hits(
    connection_count: usize,
    tasks: usize,
    duration: Duration,
) -> Result<Summary, BoxError> {
    let (_server, client) = start_server()?;
    let mut connections = Vec::new();
    for _ in 0..connection_count {
        connections.push(connect(&client).await?);
    }
    let mut rows = Vec::new();
    for key in Rows::keys().take(KEY_COUNT) {
        let value = Rows::value(&key);
        let () = connections[0].set_ex(&key, &value, 3_600).await?;
        rows.push((key, value));
    }
    let state = Arc::new((Rows(rows), connections));
    measure(
        tasks,
        duration,
        1,
        state,
        |state, task, iteration| async move {
            let (rows, connections) = &*state;
            let mut connection = connections[task % connections.len()].clone();
            let get = |key| async move { Ok(connection.get::<&String, String>(key).await?) };
            rows.read(task, iteration, get).await
        },
    )
    .await
}
