//! A disk may stand still for seconds; a host from which nothing is heard for three looks dead.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;

use super::*;

/// Makes the thread that writes this file anew stand still until it's read.
fn stall(side: &Side, file: &str) -> PathBuf {
    let path = side.folder.path().join(file).with_extension("new");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

/// Lets a thread that writes this file go on. Pipes can't be synced, so that the write fails.
fn release(path: &Path) {
    let mut pipe = File::open(path).unwrap();
    std::fs::remove_file(path).unwrap();
    pipe.read_to_end(&mut Vec::new()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_network_goes_on_while_a_used_token_is_written_down() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    b.quic.learn(host(1), a.quic.advertised());
    let token = a.quic.token(Duration::from_secs(60)).unwrap().unwrap();
    let tokens = stall(&a, "tokens");
    let shown = token.clone();
    let joining = tokio::spawn(async move { join(&shown, host(3)).await });
    // The list of hosts is asked for right before the token.
    a.heard.until(|heard| *heard.was_asked_for_hosts.lock().unwrap()).await;
    assert_eq!(asked(&b, host(1)).await, Ok(Bytes::from_static(b"\x02?")));
    release(&tokens);
    // The joining host may have lost patience.
    let _ = joining.await.unwrap();
    assert!(join(&token, host(3)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn others_are_dialled_while_a_new_identity_is_written_down() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    let identity = stall(&a, "identity");
    let (quic, (begins, begun)) = (a.quic.clone(), mpsc::channel());
    let changing = std::thread::spawn(move || {
        quic.change_identity(|_| {
            begins.send(()).unwrap();
            Ok(())
        })
    });
    begun.recv().unwrap();
    assert_eq!(asked(&a, host(2)).await, Ok(Bytes::from_static(b"\x01?")));
    release(&identity);
    assert!(matches!(changing.join().unwrap(), Err(AuthorityError::File(..))));
}
