//! Packets that belong to no connection.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_packet_of_an_ended_handshake_is_not_a_refused_connection() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    // The reserved bits are encrypted too, so only one in four of these gets as far as the integrity check.
    for id in 0..24 {
        // An Initial packet of RFC 9000: version 1, the destination's ID, no source ID or token, and 1,200 bytes.
        let packet = [&[0xc0, 0, 0, 0, 1, 8][..], &[id; 8], &[0, 0, 0x44, 0xb0], &[id; 1200]].concat();
        socket.send_to(&packet, b.quic.advertised()).unwrap();
    }
    a.quic.learn(host(2), b.quic.advertised());
    reaches(&a, host(2)).await;
    assert_eq!(b.quic.refusals(), 0);
}
