//! The call methods of an actor in another module must be imported.

#![allow(unused)]

use greenroom::prelude::*;

mod room {
    use greenroom::prelude::*;

    pub struct Room;

    #[actor(pub)]
    impl Room {
        #[message]
        fn join(&mut self, name: String) {}

        #[message]
        fn count(&self) -> usize {
            0
        }
    }
}

async fn enter(room: ActorRef<room::RoomMsg>) {
    room.join("ann".to_owned()).await;
    room.count().await;
}

fn main() {}
