//! Hosts of two releases: they speak the older one's form, in both directions.

use granary_core::cluster::PeerMessage;
use granary_core::placement::LoadReport;
use granary_core::release::ReleaseNumber;

use super::*;
use crate::wire::{frame, unframe};

fn speaks(wire: WireVersion, n: u8, authority: &Authority) -> Side {
    let identity = Identity::of(authority, host(n), Origin::Founded).unwrap();
    speaking(wire, "127.0.0.1:0", identity, Some(authority.clone()), 1, 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_of_two_releases_speak_the_older_ones_form() {
    let authority = authority(1);
    let (old, new) = (
        speaks(WireVersion::V4, 1, &authority),
        speaks(WireVersion::V5, 2, &authority),
    );
    old.quic.learn(host(2), new.quic.advertised());
    new.quic.learn(host(1), old.quic.advertised());
    let report = |release| {
        vec![PeerMessage::Load(LoadReport {
            memory_mib: 7,
            release,
            ..LoadReport::default()
        })]
    };
    for (from, to) in [(&old, &new), (&new, &old)] {
        from.quic.send(to.quic.me(), frame(&report(Some(ReleaseNumber::OWN))));
        to.heard.until(|heard| !heard.said.lock().unwrap().is_empty()).await;
        let heard = unframe(&to.heard.said.lock().unwrap()[0].1);
        assert_eq!(heard, Some(report(None)), "that form has no place for a release");
    }
}
