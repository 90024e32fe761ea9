//! A public actor needs a public message enum, declared with `#[actor(pub)]`.

#![allow(unused)]

use greenroom::prelude::*;

pub struct Store;

#[actor]
impl Store {
    #[message]
    async fn get(&mut self) -> u8 {
        0
    }
}

fn main() {}
