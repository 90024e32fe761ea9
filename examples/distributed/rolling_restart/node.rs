//! The processes: a server, which hosts rooms, and the gateway, which has their guests.

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom_launcher::{NodeSpec, serve_requests, start_node};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::sleep;

use crate::chat::{Guest, GuestCalls, Room, RoomCalls, RoomMsg};

pub(crate) const ROOMS: u32 = 36;

/// The time limit of a call, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What a process tells its parent.
#[derive(Serialize, Deserialize)]
pub(crate) enum Report {
    Ready,
    Finished { lines: u32, moves: u32 },
}

/// Hosts rooms until stdin is closed, and then hands them to the other servers.
pub(crate) async fn run_server(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = start_node(spec).await?;
    cluster
        .sharded_actors("rooms", |_: &u32, _| Room::default())
        .await?;

    // The parent asks as a readiness probe does.
    serve_requests(async |()| {
        while cluster.readiness().await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(Report::Ready)
    })
    .await?;

    // This fails if the state of a room has not reached its next server.
    Ok(cluster.system().shutdown().await?)
}

/// Chats in all rooms, until the parent sends a line.
pub(crate) async fn run_gateway(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = start_node(spec).await?;
    let rooms = cluster.sharded_client::<u32, RoomMsg>("rooms").await?;

    let mut seats = Vec::new();
    for number in 0..ROOMS {
        let room = rooms.get(&number)?;
        let entered = room.clone();
        let guest = move || Guest::new(entered.clone());
        let guest = cluster.system().spawn(format!("guest-{number}"), guest);
        seats.push((room, guest.await?));
    }

    for (room, _) in &seats {
        room.move_count().timeout(TIMEOUT).await?;
    }
    println!("{}", serde_json::to_string(&Report::Ready)?);

    let is_over = Cell::new(false);
    let mut input = BufReader::new(stdin()).lines();
    let wait_for_parent = async {
        input.next_line().await?;
        is_over.set(true);
        Ok(())
    };
    let chats = try_join_all(seats.iter().map(|(room, _)| chat(room, &is_over)));
    let (line_counts, ()) = tokio::try_join!(biased; chats, wait_for_parent)?;

    let mut moves = 0;
    for ((room, guest), said) in seats.iter().zip(&line_counts) {
        // The room's reply to the last line can overtake that line.
        let hears_all = async {
            while guest.heard().await? != *said {
                sleep(Duration::from_millis(20)).await;
            }
            Ok::<_, AskError>(())
        };
        tokio::time::timeout(TIMEOUT, hears_all)
            .await
            .map_err(|_| format!("{} has missed lines", guest.path()))??;

        moves += room.move_count().timeout(TIMEOUT).await?;
    }

    let lines = line_counts.iter().sum();
    let report = Report::Finished { lines, moves };
    println!("{}", serde_json::to_string(&report)?);

    input.next_line().await?;
    Ok(cluster.system().shutdown().await?)
}

/// Talks in `room`, and checks that it never forgets a line. Returns the number of lines.
async fn chat(room: &ActorRef<RoomMsg>, is_over: &Cell<bool>) -> Result<u32, Box<dyn Error>> {
    let mut said = 0;
    while !is_over.get() {
        said += 1;
        let counted = room.say(format!("line {said}")).timeout(TIMEOUT).await?;
        if counted != said {
            return Err(format!("{} has {counted} of {said} lines", room.path()).into());
        }

        sleep(Duration::from_millis(100)).await;
    }

    Ok(said)
}
