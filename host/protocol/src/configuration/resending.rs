//! A configuration is requested and sent once, however many messages show that a host is behind.

use granary_core::time::Time;

use super::config::ConfigNumber;
use super::event::{Input, Message, Output};
use super::tests::{handle, host, voter};

#[test]
fn a_host_that_is_behind_asks_each_peer_once() {
    let (mut chain, config) = voter();
    let behind = (0..4096).flat_map(|slot| handle(&mut chain, Input::Behind(host(1 + slot as u8 % 2 * 2))));
    let fetch = |to| Output::Send {
        to: host(to),
        message: Message::Fetch { known: config.n },
    };
    assert_eq!(behind.collect::<Vec<_>>(), [fetch(1), fetch(3)]);
    let mut later = Vec::new();
    chain.handle(Time(41_000_000_000), Input::Behind(host(1)), &mut later);
    assert_eq!(later, [fetch(1)], "the first request may be lost");
}

#[test]
fn a_host_that_asks_for_each_slot_gets_one_configuration() {
    let (mut chain, config) = voter();
    let fetch = Input::Received {
        from: host(3),
        message: Message::Fetch { known: ConfigNumber(1) },
    };
    let sent: Vec<Output> = (0..100).flat_map(|_| handle(&mut chain, fetch.clone())).collect();
    let (to, message) = (host(3), Message::Decided(config));
    assert_eq!(sent, [Output::Send { to, message }]);
}
