//! TCP ports that no other test gets, also in another test program.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ports that the kernel and `dev` choose, so that a restarted member finds its ports free.
const PORTS: Range<u16> = 10_000..16_300;
const BLOCK: u16 = 100;

pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

pub fn free_port() -> u16 {
    static OWN: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut own = OWN.lock().unwrap();
    loop {
        match own.find(|port| TcpListener::bind(loopback(*port)).is_ok()) {
            Some(port) => return port,
            None => *own = reserve_block(),
        }
    }
}

pub fn free_ports(count: usize) -> Vec<u16> {
    std::iter::repeat_with(free_port).take(count).collect()
}

/// A program owns a block until it ends, by holding the UDP port with the block's first number.
fn reserve_block() -> Range<u16> {
    let reserve = |first: &u16| UdpSocket::bind(loopback(*first)).map(std::mem::forget).is_ok();
    let first = PORTS.step_by(BLOCK.into()).find(reserve).expect("no free ports");
    first..first + BLOCK
}
