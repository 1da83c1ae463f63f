//! A DNS client for tests that control each byte of a query.

use std::net::{SocketAddr, UdpSocket};

use super::wait::{WAIT_MAX, uninterrupted};

// Record types.
pub(crate) const A: u8 = 1;
pub(crate) const NS: u8 = 2;
pub(crate) const PTR: u8 = 12;
pub(crate) const SRV: u8 = 33;

// Response codes.
pub(crate) const NOERROR: u8 = 0;
pub(crate) const FORMERR: u8 = 1;
pub(crate) const SERVFAIL: u8 = 2;
pub(crate) const NXDOMAIN: u8 = 3;
pub(crate) const NOTIMP: u8 = 4;
pub(crate) const REFUSED: u8 = 5;

pub(crate) fn query(name: &str, rtype: u8, additional: &[&[u8]]) -> Vec<u8> {
    let mut query = vec![0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, additional.len() as u8];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    query.extend([0, 0, rtype, 0, 1]);
    query.extend(additional.concat());
    query
}

/// Returns the response, which must come from the address that was asked.
pub(crate) fn ask(server: SocketAddr, query: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("a timeout can be set");
    socket.send_to(query, server).expect("sent");

    let mut response = [0; 4096];
    let (len, from) = uninterrupted(|| socket.recv_from(&mut response)).expect("a response");
    assert_eq!(from, server);
    response[..len].to_vec()
}

/// The response code and the number of answers.
pub(crate) fn outcome(response: &[u8]) -> (u8, u8) {
    (response[3] & 0xf, response[7])
}
