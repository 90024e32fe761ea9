//! [`reserve`]: an address for a server that starts later, or restarts.

use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// Returns a free TCP address on loopback. Its server must set `SO_REUSEADDR`, as nearly all do.
///
/// A port that is merely free can go to any client or server while its own server is down. So on
/// Linux, a socket that does not listen keeps it until this process ends. Other systems would not
/// let the server bind next to that socket.
pub fn reserve() -> SocketAddr {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("create a socket");
    socket.set_reuse_address(true).expect("set an option");
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    socket.bind(&any_port.into()).expect("find a free port");

    let address = socket.local_addr().expect("the socket is bound");
    if cfg!(target_os = "linux") {
        #[expect(clippy::mem_forget, reason = "the port stays reserved")]
        std::mem::forget(socket);
    }

    address.as_socket().expect("it is an IP address")
}
