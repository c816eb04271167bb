//! Two configurations of one number: which hosts are listened to, and which stop.

use granary_core::id::{Ballot, HostId};

use super::config::{ClusterId, Config, ConfigHash};
use super::event::{Input, Message, Output};
use super::tests::{handle, host, voter};

#[test]
fn a_second_configuration_of_a_number_is_told_and_never_taken() {
    let (mut chain, config) = voter();
    let non_voter = host(7);
    assert!(!config.is_voter(non_voter));
    let status = |from| Input::Received {
        from,
        message: Message::Status {
            n: config.n,
            hash: ConfigHash([1; 32]),
        },
    };
    let forked = |host, is_odd| Output::Forked {
        n: config.n,
        host,
        is_odd,
    };
    // One odd host stops nobody, and isn't listened to.
    assert_eq!(handle(&mut chain, status(non_voter)), [forked(non_voter, false)]);
    assert_eq!(handle(&mut chain, status(non_voter)), []);
    let ballot = Ballot {
        counter: 1_000,
        host: non_voter,
        incarnation: 1,
    };
    let asks = Message::Prepare { of: config.n, ballot };
    let asked = Input::Received {
        from: non_voter,
        message: asks,
    };
    assert_eq!(handle(&mut chain, asked), []);
    // A decision that skips a number doesn't show by itself that it's another chain's.
    let mut far = config.clone();
    far.n = config.n.next().next();
    let told = Input::Received {
        from: non_voter,
        message: Message::Decided(far),
    };
    assert_eq!(handle(&mut chain, told), []);
    assert_eq!(chain.config(), Some(&config));
    // One voter stops nobody either; two of three show which host is odd.
    let others: Vec<HostId> = config
        .voters
        .iter()
        .copied()
        .filter(|voter| *voter != host(2))
        .collect();
    assert_eq!(handle(&mut chain, status(others[0])), [forked(others[0], false)]);
    let mut other = config.clone();
    (other.n, other.prev_hash) = (config.n.next(), ConfigHash([1; 32]));
    let decided = |config: &Config| Input::Received {
        from: others[1],
        message: Message::Decided(config.clone()),
    };
    assert_eq!(handle(&mut chain, decided(&other)), [forked(others[1], true)]);
    // Decisions of another cluster are ignored.
    (other.prev_hash, other.cluster) = (config.hash(), ClusterId([8; 16]));
    handle(&mut chain, decided(&other));
    assert_eq!(chain.config(), Some(&config));
}
