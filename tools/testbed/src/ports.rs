//! Reserves the ports of a cluster for its whole life, including while a node is down.
//!
//! On Linux, a reservation is a socket that is bound but does not listen. Connections to it are
//! refused, and the kernel gives its port to no program that requests a free one. The node can
//! still listen there, because both sockets have `SO_REUSEADDR`.
//!
//! Other systems let no second socket bind the port. There, the ports are chosen outside the range
//! that the kernel assigns, and released before the nodes start.

use rand::random_range;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use tokio::net::TcpSocket;

/// Whether a listener can share its port with a reservation.
const CAN_SHARE: bool = cfg!(target_os = "linux");
/// The ports that are chosen on other systems. No outgoing connection gets one of them.
const UNASSIGNED_PORTS: Range<u16> = 10_240..32_768;
/// The number of those ports to try before asking the kernel for any port.
const TRIES_MAX: usize = 100;

/// The reserved ports by address, which are released on drop.
#[derive(Debug, Default)]
pub struct Reservations(BTreeMap<String, TcpSocket>);

impl Reservations {
    /// Reserves `address`. Fails if a program listens there.
    pub fn reserve(&mut self, address: &str) -> io::Result<()> {
        let resolved = std::net::TcpListener::bind(address)?.local_addr()?;
        self.0.insert(address.to_owned(), bind(resolved)?);
        Ok(())
    }

    /// Reserves a free port on 127.0.0.1, and returns its address.
    pub fn reserve_any(&mut self) -> io::Result<SocketAddr> {
        let bind_port = |port| bind((Ipv4Addr::LOCALHOST, port).into());
        let tries = if CAN_SHARE { 0 } else { TRIES_MAX };
        let unassigned = (0..tries).find_map(|_| bind_port(random_range(UNASSIGNED_PORTS)).ok());
        let socket = unassigned.map_or_else(|| bind_port(0), Ok)?;
        let address = socket.local_addr()?;
        self.0.insert(address.to_string(), socket);
        Ok(address)
    }

    /// Reserves a free port on 127.0.0.1 that a listener may bind at once.
    pub fn reserve_unlocked(&mut self) -> io::Result<SocketAddr> {
        let address = self.reserve_any()?;
        self.unlock(&address.to_string())?;
        Ok(address)
    }

    /// Lets a listener bind `address`.
    pub fn unlock(&mut self, address: &str) -> io::Result<()> {
        if !CAN_SHARE {
            self.0.remove(address);
        }
        self.0.get(address).map_or(Ok(()), |socket| socket.set_reuseaddr(true))
    }

    /// Also keeps `address` from programs that request it by number.
    pub fn lock(&self, address: &str) -> io::Result<()> {
        self.0.get(address).map_or(Ok(()), |socket| socket.set_reuseaddr(false))
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_reserved_port_refuses_connections_and_admits_a_listener_only_when_unlocked() {
        let mut ports = Reservations::default();
        let address = ports.reserve_any().unwrap().to_string();
        let refused = TcpStream::connect(&address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        ports.lock(&address).unwrap();
        assert_eq!(TcpListener::bind(&address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        ports.unlock(&address).unwrap();
        let _node = TcpListener::bind(&address).unwrap();
        TcpStream::connect(&address).unwrap();
    }

    #[test]
    fn a_reserved_port_is_not_assigned_again() {
        let mut ports = Reservations::default();
        for _ in 0..50 {
            ports.reserve_any().unwrap();
        }
        for _ in 0..2000 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
            assert!(!ports.0.contains_key(&other.to_string()));
        }
    }
}
