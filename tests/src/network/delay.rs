//! Sends datagrams after a random delay.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::seed::Random;

type Datagram = (Arc<UdpSocket>, Vec<u8>, SocketAddr);

type Holder = Sender<(Instant, Datagram)>;

/// The range of delays and the way to the thread that holds the datagrams, unless there is no delay.
#[derive(Debug, Default)]
pub(super) struct Delay(Mutex<Option<(Range<u64>, Holder)>>);

impl Delay {
    pub(super) fn set(&self, ms: Range<u64>) {
        *self.0.lock().unwrap() = (ms.end > 1).then(|| {
            let (sender, receiver) = channel();
            std::thread::spawn(move || hold(&receiver));
            (ms, sender)
        });
    }

    pub(super) fn send(&self, socket: &Arc<UdpSocket>, bytes: &[u8], to: SocketAddr, random: &mut Random) {
        if let Some((ms, holder)) = &*self.0.lock().unwrap() {
            let due = Instant::now() + Duration::from_millis(ms.start + random.below(ms.end - ms.start));
            return holder.send((due, (socket.clone(), bytes.to_vec(), to))).unwrap();
        }
        let _ = socket.send_to(bytes, to);
    }
}

fn hold(receiver: &Receiver<(Instant, Datagram)>) {
    let mut held: BTreeMap<(Instant, u64), Datagram> = BTreeMap::new();
    for number in 0.. {
        while let Some(first) = held.first_entry().filter(|first| first.key().0 <= Instant::now()) {
            let (socket, bytes, to) = first.remove();
            let _ = socket.send_to(&bytes, to);
        }
        let wait = held
            .keys()
            .next()
            .map(|(due, _)| due.saturating_duration_since(Instant::now()));
        match receiver.recv_timeout(wait.unwrap_or(Duration::from_secs(60))) {
            Ok((due, datagram)) => _ = held.insert((due, number), datagram),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
