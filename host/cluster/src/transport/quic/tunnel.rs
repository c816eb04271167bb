//! One end of a tunnel: a QUIC endpoint whose packets travel over a stream instead of UDP.
//!
//! The two ends run their usual handshake inside the tunnel, so a relay can neither read nor forge their messages,
//! and every identity check applies unchanged. On the stream, each packet follows its length (2 bytes, big-endian).
//!
//! **Not here:** finding a relay, and the relay's side (`relay`).

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{
    AsyncUdpSocket, Connection, ConnectionError, Endpoint, EndpointConfig, RecvStream, SendStream, ServerConfig,
    TokioRuntime, UdpPoller,
};
use tokio::io::{AsyncReadExt, BufReader};
use tokio::sync::{mpsc, oneshot};

use super::message::close_if_open;

/// Stands for the other end, since quinn needs an address. No packet is ever sent to it.
pub(super) const OTHER_END: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
/// Packets that may wait in each direction. Further outgoing ones are dropped, which slows the sender like congestion
/// on any other path.
const QUEUED_PACKETS: usize = 256;
/// How long the tunnel outlives a connection that this end has closed, so that the other end learns the reason.
const LINGER: Duration = Duration::from_secs(1);

/// An endpoint for a single connection. The tunnel ends with that connection, or when this is dropped without one.
pub(super) struct Tunnel {
    pub(super) endpoint: Endpoint,
    established: oneshot::Sender<Connection>,
}

impl Tunnel {
    /// Starts carrying packets over a stream. `carrier` is kept until the tunnel ends.
    pub(super) fn open(
        (send, receive): (SendStream, RecvStream),
        server: Option<ServerConfig>,
        carrier: impl Send + 'static,
    ) -> io::Result<Tunnel> {
        let (outgoing, to_send) = mpsc::channel(QUEUED_PACKETS);
        let (received, incoming) = mpsc::channel(QUEUED_PACKETS);
        let incoming = Mutex::new(incoming);
        let socket = Arc::new(Socket { outgoing, incoming });
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(EndpointConfig::default(), server, socket, runtime)?;
        let (established, connection) = oneshot::channel();
        tokio::spawn(async move {
            let inner = OnceLock::new();
            tokio::select! {
                _ = write_packets(to_send, send) => {}
                _ = read_packets(receive, received) => {}
                () = until_unused(connection, &inner) => {}
            }
            // Without its tunnel, the connection could only time out.
            inner.get().into_iter().for_each(close_if_open);
            drop(carrier);
        });
        Ok(Tunnel { endpoint, established })
    }

    /// Ties the lifetimes of the tunnel and its connection together.
    pub(super) fn established(self, connection: &Connection) {
        if self.established.send(connection.clone()).is_err() {
            close_if_open(connection);
        }
    }
}

async fn until_unused(established: oneshot::Receiver<Connection>, inner: &OnceLock<Connection>) {
    if let Ok(connection) = established.await
        && inner.get_or_init(|| connection).closed().await != ConnectionError::LocallyClosed
    {
        return;
    }
    tokio::time::sleep(LINGER).await;
}

async fn write_packets(mut packets: mpsc::Receiver<Bytes>, mut stream: SendStream) -> io::Result<()> {
    let mut batch = Vec::new();
    while packets.recv_many(&mut batch, QUEUED_PACKETS / 8).await > 0 {
        stream.write_all_chunks(&mut batch).await?;
        batch.clear();
    }
    Ok(())
}

async fn read_packets(stream: RecvStream, packets: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut packet = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut packet).await?;
        if packets.send(packet).await.is_err() {
            return Ok(());
        }
    }
}

/// What quinn sees of the tunnel.
#[derive(Debug)]
struct Socket {
    outgoing: mpsc::Sender<Bytes>,
    incoming: Mutex<mpsc::Receiver<Vec<u8>>>,
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let (Ok(length), Ok(slot)) = (u16::try_from(transmit.contents.len()), self.outgoing.try_reserve()) {
            slot.send([&length.to_be_bytes(), transmit.contents].concat().into());
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock().expect("no panic under this lock");
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            // A tunnel that has ended is silent. An error would make quinn log a failure of the socket.
            let Poll::Ready(Some(packet)) = incoming.poll_recv(cx) else {
                break;
            };
            // Truncated as by UDP; QUIC then discards it.
            let len = packet.len().min(buffer.len());
            buffer[..len].copy_from_slice(&packet[..len]);
            *meta = RecvMeta {
                addr: OTHER_END,
                len,
                stride: len,
                ..RecvMeta::default()
            };
            count += 1;
        }
        if count == 0 {
            Poll::Pending
        } else {
            Poll::Ready(Ok(count))
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(OTHER_END)
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
