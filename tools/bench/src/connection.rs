//! One HTTP/1.1 connection that stays open: a request's bytes in, its reply out. Raw, so that the generator takes as
//! little of the machine as it can.
//!
//! **Not here:** chunked replies; neither a host nor the reference sends them.

use std::net::SocketAddr;
use std::ops::Range;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[derive(Debug)]
pub(crate) struct Connection {
    to: SocketAddr,
    stream: TcpStream,
    /// Whether the server closes the stream behind its last reply.
    is_closing: bool,
    buffer: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(to: SocketAddr) -> std::io::Result<Connection> {
        Ok(Connection {
            to,
            stream: connect(to).await?,
            is_closing: false,
            buffer: Vec::with_capacity(4096),
        })
    }

    /// Sends one request and returns the body of its reply, which has to be 200.
    pub(crate) async fn call(&mut self, request: &[u8]) -> std::io::Result<&[u8]> {
        let (status, body) = self.exchange(request).await?;
        if status != 200 {
            return Err(std::io::Error::other(
                String::from_utf8_lossy(&self.buffer).into_owned(),
            ));
        }
        Ok(&self.buffer[body])
    }

    /// Sends one request. Returns the reply's status, whatever it is, and where the body is in the buffer.
    async fn exchange(&mut self, request: &[u8]) -> std::io::Result<(u16, Range<usize>)> {
        if std::mem::take(&mut self.is_closing) {
            self.stream = connect(self.to).await?;
        }
        self.stream.write_all(request).await?;
        self.buffer.clear();
        let (head, length) = loop {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
            match reply_length(&self.buffer) {
                Some((head, length)) if self.buffer.len() >= length => break (head, length),
                _ => {}
            }
        };
        self.is_closing = header(&self.buffer[..head], b"connection:") == Some("close");
        let status = self.buffer.get("HTTP/1.1 ".len()..).and_then(|rest| rest.get(..3));
        let status = status.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        let status = status.ok_or(std::io::ErrorKind::InvalidData)?;
        Ok((status, head..length))
    }

    /// A header of the last reply; `name` ends with the colon.
    pub(crate) fn header(&self, name: &[u8]) -> Option<&str> {
        header(&self.buffer[..reply_length(&self.buffer)?.0], name)
    }

    /// Sends one request; returns the reply's status.
    pub(crate) async fn status(&mut self, request: &[u8]) -> std::io::Result<u16> {
        Ok(self.exchange(request).await?.0)
    }
}

async fn connect(to: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Lengths of the head, and of head and body, once the head is there.
fn reply_length(bytes: &[u8]) -> Option<(usize, usize)> {
    let head = bytes.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
    let length = header(&bytes[..head], b"content-length:").and_then(|value| value.parse::<usize>().ok());
    Some((head, head + length.unwrap_or(0)))
}

/// The value of a header; `name` ends with the colon.
fn header<'a>(head: &'a [u8], name: &[u8]) -> Option<&'a str> {
    head.split(|byte| *byte == b'\n').find_map(|line| {
        let (start, value) = line.split_at_checked(name.len())?;
        start
            .eq_ignore_ascii_case(name)
            .then(|| std::str::from_utf8(value).ok())?
            .map(str::trim)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replys_length_is_head_and_body() {
        assert_eq!(reply_length(b"HTTP/1.1 200 OK\r\ncontent-le"), None);
        assert_eq!(
            reply_length(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n4"),
            Some((38, 40))
        );
    }
}
