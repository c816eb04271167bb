//! A TCP proxy that loses replies: it closes a connection instead of passing on a success.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use granary_tests::{port, wait};

pub(super) struct Proxy {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    to_lose: usize,
    closes_after_loss: bool,
    /// Set while the port is open.
    listener: Option<TcpListener>,
    clients: Vec<TcpStream>,
}

impl Proxy {
    pub(super) fn start(host: SocketAddr) -> Proxy {
        let proxy = Proxy {
            address: port::own(),
            state: Arc::default(),
        };
        proxy.reopen();
        let state = Arc::downgrade(&proxy.state);
        // Polling lets another thread close the port.
        std::thread::spawn(move || {
            while let Some(state) = state.upgrade() {
                let mut locked = state.lock().unwrap();
                if let Some(Ok((client, _))) = locked.listener.as_ref().map(TcpListener::accept) {
                    locked.clients.push(client.try_clone().unwrap());
                    relay(client, TcpStream::connect(host).unwrap(), state.clone());
                }
                drop(locked);
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
        });
        proxy
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Loses the next replies. Fails if not all of those from before were lost, as the test would then show nothing.
    #[track_caller]
    pub(super) fn lose(&self, replies: usize) {
        let before = std::mem::replace(&mut self.state.lock().unwrap().to_lose, replies);
        assert_eq!(before, 0, "replies that were to be lost");
    }

    /// Loses the next reply, and refuses connections from then on.
    pub(super) fn lose_and_close(&self) {
        self.lose(1);
        self.state.lock().unwrap().closes_after_loss = true;
    }

    pub(super) fn until_closed(&self) {
        wait::until("the reply is lost", || {
            self.state.lock().unwrap().listener.is_none().then_some(())
        });
    }

    pub(super) fn reopen(&self) {
        let listener = wait::until("the port is free", || TcpListener::bind(self.address).ok());
        listener.set_nonblocking(true).unwrap();
        let mut state = self.state.lock().unwrap();
        (state.listener, state.closes_after_loss) = (Some(listener), false);
    }
}

fn relay(mut client: TcpStream, mut host: TcpStream, state: Arc<Mutex<State>>) {
    let (mut requests, mut to_host) = (client.try_clone().unwrap(), host.try_clone().unwrap());
    std::thread::spawn(move || {
        let _ = (
            std::io::copy(&mut requests, &mut to_host),
            to_host.shutdown(Shutdown::Both),
        );
    });
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = host.read(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..length]);
            let is_reply = text.starts_with("HTTP/1.1 20") || text.contains(r#""op":"result""#);
            if is_reply && state.lock().unwrap().loses() || client.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = client.shutdown(Shutdown::Both);
    });
}

impl State {
    fn loses(&mut self) -> bool {
        let Some(left) = self.to_lose.checked_sub(1) else {
            return false;
        };
        self.to_lose = left;
        if self.closes_after_loss {
            self.listener = None;
            self.clients
                .drain(..)
                .for_each(|client| drop(client.shutdown(Shutdown::Both)));
        }
        true
    }
}
