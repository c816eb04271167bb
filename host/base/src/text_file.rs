//! Reads the text files that users write, however their editor or shell encoded them.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The largest file. Stops a path such as `/dev/zero` from being read forever.
const SIZE_LIMIT: u64 = 64 << 20;

/// Reads and [decodes](decode) a file.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(SIZE_LIMIT + 1).read_to_end(&mut bytes)?;
    let text = match bytes.len() as u64 > SIZE_LIMIT {
        true => Err(format!("the file is larger than {} MiB", SIZE_LIMIT >> 20)),
        false => decode(&bytes),
    };
    text.map_err(|cause| io::Error::new(ErrorKind::InvalidData, cause))
}

/// [Reads](read) a PEM file, without the indentation that it has when it was pasted from YAML or a web page.
pub fn read_pem(path: &Path) -> io::Result<String> {
    let text = read(path).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => io::Error::other(format!("expected PEM text, not DER or PKCS #12 ({error})")),
        _ => error,
    })?;
    Ok(Vec::from_iter(text.lines().map(str::trim)).join("\n"))
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark, and turns line endings into LF. The error names the
/// encoding and the line but none of the contents, which may be secret.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (encoding, mark) = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err("the file is encoded as UTF-32; save it as UTF-8".to_owned());
        }
        // These files begin with an ASCII character, so a zero byte reveals UTF-16 without a mark.
        [1..=0x7f, 0, ..] => (UTF_16LE, 0),
        [0, 1..=0x7f, ..] => (UTF_16BE, 0),
        _ => Encoding::for_bom(bytes).unwrap_or((UTF_8, 0)),
    };
    let (text, is_malformed) = encoding.decode_without_bom_handling(&bytes[mark..]);
    if is_malformed {
        let line = text.chars().take_while(|c| *c != '\u{fffd}').filter(|c| *c == '\n');
        let (line, name) = (line.count() + 1, encoding.name());
        return Err(format!("line {line} is not valid {name}; save the file as UTF-8"));
    }
    let ending = if text.contains('\n') { "\r\n" } else { "\r" };
    // Concatenating files leaves their marks at the start of lines.
    Ok(text.replace(ending, "\n").replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Zürich 🌾\nzone = 'a'\n";

    #[test]
    fn encodings_and_line_endings_do_not_change_the_text() {
        for mark in ["", "\u{feff}"] {
            for ending in ["\n", "\r\n", "\r"] {
                let text = format!("{mark}{}", TEXT.replace('\n', ending));
                let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
                for bytes in [text.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                    assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
                }
            }
        }
        assert_eq!(decode("\u{feff}a\n\u{feff}b".as_bytes()).as_deref(), Ok("a\nb"));
    }

    #[test]
    fn other_encodings_are_named_with_the_line() {
        for (bytes, cause) in [
            (&b"a\n# Z\xfcrich"[..], "line 2 is not valid UTF-8"),
            (b"\xff\xfea\0b", "line 1 is not valid UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
