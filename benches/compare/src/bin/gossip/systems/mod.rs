//! Each library as a [`Node`](crate::node::Node).

mod chitchat;
mod foca;
mod greenroom;

pub use self::chitchat::Chitchat;
pub use self::foca::Foca;
pub use self::greenroom::Greenroom;
