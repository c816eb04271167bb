//! Open files on their way to the next program, in a socket that it finds at its stdin.
//!
//! Descriptors are closed when a program is replaced, but for those that are told not to be. Telling each would also
//! leave them to the compiler's processes. In a socket they wait for one reader, who gets them closed on `exec` again.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};

/// Files in one message. The kernel takes 253.
const AT_ONCE: usize = 250;
/// Room for the descriptors of one message.
const SPACE: usize = rustix::cmsg_space!(ScmRights(AT_ONCE));

/// Puts files into a socket, and returns the end from which [`receive`] takes them.
pub(super) fn send(files: &[BorrowedFd<'_>]) -> io::Result<OwnedFd> {
    let (here, there) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    for (index, some) in files.chunks(AT_ONCE).enumerate() {
        // Each message says how many files come after its own.
        let left = (files.len() - index * AT_ONCE - some.len()) as u64;
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(
            control.push(SendAncillaryMessage::ScmRights(some)),
            "there is space for all"
        );
        // Nobody reads yet: waiting for room would be for good.
        sendmsg(
            &here,
            &[IoSlice::new(&left.to_le_bytes())],
            &mut control,
            SendFlags::DONTWAIT,
        )?;
    }
    Ok(there)
}

/// Takes the files that [`send`] has put into the socket, in their order.
pub(super) fn receive(socket: &OwnedFd) -> io::Result<Vec<OwnedFd>> {
    let mut files = Vec::new();
    loop {
        let mut left = [0; 8];
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
        let received = recvmsg(socket, &mut [IoSliceMut::new(&mut left)], &mut control, flags)?;
        if received.bytes != left.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(some) = message {
                files.extend(some);
            }
        }
        if left == [0; 8] {
            return Ok(files);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Seek, Write};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn files_arrive_in_order_however_many_they_are() {
        for count in [1, AT_ONCE, 2 * AT_ONCE + 7] {
            let files: Vec<File> = (0..count)
                .map(|number| {
                    let mut file = tempfile::tempfile().unwrap();
                    write!(file, "{number}").unwrap();
                    file.rewind().unwrap();
                    file
                })
                .collect();
            let socket = send(&files.iter().map(AsFd::as_fd).collect::<Vec<_>>()).unwrap();
            let received = receive(&socket).unwrap();
            assert_eq!(received.len(), count);
            for (number, file) in received.into_iter().enumerate() {
                let mut text = String::new();
                File::from(file).read_to_string(&mut text).unwrap();
                assert_eq!(text, number.to_string());
            }
        }
    }

    #[test]
    fn a_socket_with_nothing_in_it_is_an_error() {
        let (here, there) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).unwrap();
        assert!(receive(&there).is_err());
        drop(here);
        assert!(receive(&there).is_err());
    }
}
