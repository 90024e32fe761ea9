//! The message type and the call methods are private to the actor's module by default.

#![allow(unused)]

mod room {
    use greenroom::prelude::*;

    pub(crate) struct Room;

    #[actor]
    impl Room {
        #[message]
        fn join(&mut self, name: String) {}
    }
}

use room::RoomCalls;

fn main() {}
