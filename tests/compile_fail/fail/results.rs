//! A result that is not a reply has no value, and an error that converts into a `Failure`.

#![allow(unused)]

use greenroom::prelude::*;

struct Store;

#[actor]
impl Store {
    #[message(tell)]
    fn count(&mut self) -> u8 {
        0
    }

    #[message(tell)]
    fn get(&mut self, reply: Reply<u8>) {}

    #[message(tell)]
    fn load(&mut self) -> std::io::Result<u8> {
        Ok(0)
    }
}

fn main() {}
