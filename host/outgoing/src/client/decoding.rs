//! Undoes a response's `Content-Encoding`. Object stores send the one that a file was stored with, whatever a client accepts.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use flate2::write::{DeflateDecoder, GzDecoder, ZlibDecoder};
use hyper::header::{CONTENT_ENCODING, HeaderMap};

/// The first byte of a gzip member, and the low bits of that of a zlib stream.
const GZIP_MAGIC: u8 = 0x1f;
const ZLIB_METHOD: u8 = 8;

/// Decodes a body a little at a time, so that a small frame cannot fill the memory.
pub(super) struct Decoder {
    coding: Coding,
    has_begun: bool,
    /// Whether other bytes have followed the stream. Browsers ignore them, too.
    has_ended: bool,
}

enum Coding {
    Gzip(Box<GzDecoder<Vec<u8>>>),
    Deflate(ZlibDecoder<Vec<u8>>),
    /// Some servers omit the zlib header, and browsers accept that.
    RawDeflate(DeflateDecoder<Vec<u8>>),
    /// Only a body that is not empty fails, since the response to a `HEAD` has the header too.
    Unsupported(String),
}

impl Decoder {
    /// Returns nothing for a body that is not compressed. As in the Fetch standard, that includes unknown codings.
    pub(super) fn of(headers: &HeaderMap) -> Option<Decoder> {
        let values = headers.get_all(CONTENT_ENCODING).iter();
        let names = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
        let mut names: Vec<_> = names.map(|name| name.trim().to_ascii_lowercase()).collect();
        names.retain(|name| ["gzip", "x-gzip", "deflate", "br", "zstd", "compress"].contains(&name.as_str()));
        let coding = match names.join(", ").as_str() {
            "" => return None,
            "gzip" | "x-gzip" => Coding::Gzip(Box::new(GzDecoder::new(Vec::new()))),
            "deflate" => Coding::Deflate(ZlibDecoder::new(Vec::new())),
            other => Coding::Unsupported(other.to_owned()),
        };
        Some(Decoder {
            coding,
            has_begun: false,
            has_ended: false,
        })
    }

    /// Consumes the front of `encoded`, which must not be empty, and returns some tens of KiB at most.
    pub(super) fn decode(&mut self, encoded: &mut Bytes) -> io::Result<Vec<u8>> {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        if is_first && matches!(self.coding, Coding::Deflate(_)) && encoded[0] & 0x0f != ZLIB_METHOD {
            self.coding = Coding::RawDeflate(DeflateDecoder::new(Vec::new()));
        }
        let pass = |decoder: &mut dyn Write| decoder.write(encoded).and_then(|len| decoder.flush().map(|()| len));
        let (len, decoded) = match &mut self.coding {
            _ if self.has_ended => (encoded.len(), Vec::new()),
            Coding::Gzip(decoder) => (pass(decoder)?, std::mem::take(decoder.get_mut())),
            Coding::Deflate(decoder) => (pass(decoder)?, std::mem::take(decoder.get_mut())),
            Coding::RawDeflate(decoder) => (pass(decoder)?, std::mem::take(decoder.get_mut())),
            Coding::Unsupported(name) => {
                let why = format!("its content encoding is `{name}`, and only `gzip` and `deflate` are supported");
                return Err(io::Error::other(why));
            }
        };
        encoded.advance(len);
        // Only a decoder whose stream has ended takes nothing. A gzip file may have further members.
        if len == 0 {
            self.finish()?;
            match &mut self.coding {
                Coding::Gzip(decoder) if encoded[0] == GZIP_MAGIC => **decoder = GzDecoder::new(Vec::new()),
                _ => self.has_ended = true,
            }
        }
        Ok(decoded)
    }

    /// Checks the body's end, which [`Decoder::decode`] has already returned.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        match &mut self.coding {
            _ if !self.has_begun || self.has_ended => Ok(()),
            Coding::Gzip(decoder) => decoder.try_finish(),
            Coding::Deflate(decoder) => decoder.try_finish(),
            Coding::RawDeflate(decoder) => decoder.try_finish(),
            Coding::Unsupported(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};
    use granary_core::rng::Rng;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn decoder(coding: &str) -> Option<Decoder> {
        Decoder::of(&HeaderMap::from_iter([(CONTENT_ENCODING, coding.parse().unwrap())]))
    }

    /// The pieces that frames of `frame` bytes decode to.
    fn decode(coding: &str, encoded: &[u8], frame: usize) -> io::Result<Vec<Vec<u8>>> {
        let (mut decoder, mut pieces) = (decoder(coding).unwrap(), Vec::new());
        for mut frame in encoded.chunks(frame).map(Bytes::copy_from_slice) {
            while !frame.is_empty() {
                pieces.push(decoder.decode(&mut frame)?);
            }
        }
        decoder.finish().map(|()| pieces)
    }

    #[test]
    fn a_body_is_the_same_however_it_is_split() {
        let mut rng = Rng::new(1);
        let body: Vec<u8> = (0..200_000).map(|_| rng.below(4) as u8).collect();
        let (members, wrapped) = ([gzip(&body[..7]), gzip(&body[7..])].concat(), zlib(&body));
        for (coding, encoded) in [
            ("GZip", gzip(&body)),
            ("identity, x-gzip", members),
            ("gzip", [&gzip(&body)[..], b"\0\x1f\n"].concat()),
            ("deflate", wrapped[2..wrapped.len() - 4].to_vec()),
            ("deflate", wrapped),
        ] {
            for frame in [1, 1000, encoded.len()] {
                assert!(
                    decode(coding, &encoded, frame).unwrap().concat() == body,
                    "{coding}, {frame}"
                );
            }
        }
    }

    #[test]
    fn a_frame_that_expands_greatly_is_decoded_in_small_pieces() {
        let pieces = decode("gzip", &gzip(&vec![0; 8 << 20]), usize::MAX).unwrap();
        assert_eq!(pieces.iter().map(Vec::len).sum::<usize>(), 8 << 20);
        assert!(pieces.iter().all(|piece| piece.len() <= 128 << 10));
    }

    #[test]
    fn a_damaged_or_unsupported_body_fails_unless_it_is_empty() {
        let encoded = gzip(b"some text");
        for (coding, encoded) in [
            ("gzip", &encoded[..encoded.len() - 1]),
            ("gzip", b"this is plain text"),
            ("deflate", &zlib(b"some text")[..8]),
            ("deflate", &zlib(b"some text")[2..8]),
            ("br", b"x"),
            ("gzip, gzip", &encoded),
        ] {
            assert!(decode(coding, encoded, 4).is_err(), "{coding}");
            assert!(decode(coding, b"", 4).is_ok(), "{coding}");
        }
        assert!(decoder("aws-chunked").is_none());
    }
}
