//! Several processes with the identity of one host.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_third_host_takes_one_process_at_a_time_for_a_host_and_the_one_that_it_left_ends() {
    let authority = authority(1);
    let (first, third) = (side(1, &authority), side(2, &authority));
    first.quic.learn(host(2), third.quic.advertised());
    assert!(asked(&first, host(2)).await.is_ok());

    let copy = started(1, &authority, 2, 0);
    copy.quic.learn(host(2), third.quic.advertised());
    copy.quic.send(host(2), Bytes::from_static(b"an acknowledgement"));
    assert!(asked(&copy, host(2)).await.is_err());
    refused(&third, 1).await;
    // The copy isn't taken by being dialled either.
    third.quic.learn(host(1), copy.quic.advertised());
    assert!(asked(&third, host(1)).await.is_err());
    refused(&third, 2).await;
    assert!(
        third.heard.said.lock().unwrap().is_empty(),
        "nothing of what it said is heard"
    );
    assert!(asked(&first, host(2)).await.is_ok());
    assert!(copy.heard.disowned.lock().unwrap().is_empty(), "it might be a restart");

    // Now the first process is out of reach, and comes back when the copy was taken for the host.
    first.quic.close(false);
    reaches(&copy, host(2)).await;
    let back = side(1, &authority);
    back.quic.learn(host(2), third.quic.advertised());
    assert!(asked(&back, host(2)).await.is_err());
    back.heard
        .until(|heard| !heard.disowned.lock().unwrap().is_empty())
        .await;
    let (by, why) = back.heard.disowned.lock().unwrap()[0].clone();
    assert!(
        by == host(2) && why.contains("used incarnation 2 of this host"),
        "{why}"
    );
    assert!(asked(&copy, host(2)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_older_than_what_its_host_has_acknowledged_is_refused_for_good() {
    let authority = authority(1);
    let (first, third) = (started(1, &authority, 1, 30), side(2, &authority));
    first.quic.learn(host(2), third.quic.advertised());
    first.quic.send(host(2), Bytes::from_static(b"an acknowledgement"));
    third.heard.until(|heard| heard.said.lock().unwrap().len() == 1).await;
    drop(first);
    let backup = started(1, &authority, 2, 29);
    backup.quic.learn(host(2), third.quic.advertised());
    assert!(asked(&backup, host(2)).await.is_err());
    backup
        .heard
        .until(|heard| !heard.disowned.lock().unwrap().is_empty())
        .await;
    let why = backup.heard.disowned.lock().unwrap()[0].1.clone();
    assert!(why.contains("older than what this host has acknowledged"), "{why}");
    let newest = started(1, &authority, 3, 30);
    newest.quic.learn(host(2), third.quic.advertised());
    reaches(&newest, host(2)).await;
}
