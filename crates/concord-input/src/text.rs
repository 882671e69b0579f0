//! Turns bytes into text. Text is UTF-8 or UTF-16, with or without a byte order mark.
//!
//! Other encodings cannot be told apart, so they are an error that names the line.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

use crate::limits::FILE_BYTES_MAX;

/// Stands for a part of UTF-16 that is invalid. It is never valid in UTF-8, so [`checked`] reports its place.
const INVALID: u8 = 0xff;
/// The number of bytes that [`Encoding::of`] needs.
const HEAD_BYTES: u64 = 4;
/// The number of bytes that a [`TextReader`] converts at once.
const PIECE_BYTES: usize = 64 << 10;

/// How a text is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding {
    units: Units,
    /// The length of the byte order mark, 0 without one.
    mark_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Units {
    Utf8,
    Utf16Little,
    Utf16Big,
}

impl Encoding {
    /// Returns the encoding of a text that starts with these bytes.
    pub const fn of(head: &[u8]) -> Self {
        let (units, mark_bytes) = match head {
            [0xef, 0xbb, 0xbf, ..] => (Units::Utf8, 3),
            // UTF-32, which must not pass as UTF-16.
            [0xff, 0xfe, 0, 0, ..] => (Units::Utf8, 0),
            [0xff, 0xfe, ..] => (Units::Utf16Little, 2),
            [0xfe, 0xff, ..] => (Units::Utf16Big, 2),
            [1..=0x7f, 0, 1..=0x7f, 0, ..] => (Units::Utf16Little, 0),
            [0, 1..=0x7f, 0, 1..=0x7f, ..] => (Units::Utf16Big, 0),
            _ => (Units::Utf8, 0),
        };
        Self { units, mark_bytes }
    }

    /// Returns a text in this encoding, so that a program can change a file and keep its form.
    pub fn encode(self, text: &str) -> Vec<u8> {
        let mark = if self.mark_bytes > 0 { "\u{feff}" } else { "" };
        let text = format!("{mark}{text}");
        match self.units {
            Units::Utf8 => text.into_bytes(),
            Units::Utf16Little => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Units::Utf16Big => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }

    /// Appends `bytes` to `out` as UTF-8. Returns how many it has used: a character may continue in later bytes.
    fn convert(self, bytes: &[u8], out: &mut Vec<u8>) -> usize {
        let unit = match self.units {
            Units::Utf8 => {
                out.extend_from_slice(bytes);
                return bytes.len();
            }
            Units::Utf16Little => u16::from_le_bytes,
            Units::Utf16Big => u16::from_be_bytes,
        };
        let mut pairs = bytes.as_chunks().0;
        if let Some((last, others)) = pairs.split_last()
            && (0xd800..0xdc00).contains(&unit(*last))
        {
            pairs = others;
        }
        for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
            match decoded {
                Ok(c) => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
                Err(_) => out.push(INVALID),
            }
        }
        pairs.len() * 2
    }
}

/// The place of bytes that are not text. It does not contain them, because they may be part of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: column {column}: this character is neither UTF-8 nor UTF-16: save the text as UTF-8")]
pub struct NotText {
    /// The line, counted from 1.
    pub line: usize,
    /// The character in that line, counted from 1.
    pub column: usize,
}

/// Removes a byte order mark, and converts UTF-16 to UTF-8. Does not check the result: see [`checked`].
pub fn converted(bytes: &[u8]) -> Cow<'_, [u8]> {
    let encoding = Encoding::of(bytes);
    let rest = bytes.get(encoding.mark_bytes..).unwrap_or_default();
    if encoding.units == Units::Utf8 {
        return Cow::Borrowed(rest);
    }
    // Large enough for any text, so that no copy of a secret stays behind when it grows.
    let mut out = Vec::with_capacity(rest.len() / 2 * 3 + 1);
    if encoding.convert(rest, &mut out) < rest.len() {
        out.push(INVALID);
    }
    Cow::Owned(out)
}

/// Returns UTF-8 as text.
///
/// # Errors
///
/// The place of the first byte that is not UTF-8.
pub fn checked(bytes: &[u8]) -> Result<&str, NotText> {
    str::from_utf8(bytes).map_err(|_| {
        let before = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        NotText {
            line: 1 + before.matches('\n').count(),
            column: 1 + before.chars().rev().take_while(|c| *c != '\n').count(),
        }
    })
}

/// Reads all bytes of a small file.
///
/// # Errors
///
/// Those of the file, or [`io::ErrorKind::FileTooLarge`] above [`FILE_BYTES_MAX`].
pub fn read_bytes(file: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    read_bytes_upto(file, FILE_BYTES_MAX)
}

/// Reads all bytes of a file that may have `bytes_max` bytes, a whole number of MiB.
///
/// # Errors
///
/// Those of the file, or [`io::ErrorKind::FileTooLarge`] above the limit.
pub fn read_bytes_upto(file: impl Read, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    // One byte more distinguishes a file of exactly this size from a larger one.
    if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let reason = format!("file has more than {} MiB", bytes_max >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// The content of a small text file.
pub struct TextFile {
    /// The text, without a byte order mark.
    pub text: Zeroizing<String>,
    /// How it was saved.
    pub encoding: Encoding,
}

impl TextFile {
    /// Reads a file. Blocks.
    ///
    /// # Errors
    ///
    /// Those of [`read_bytes`], or [`io::ErrorKind::InvalidData`] with a [`NotText`].
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::decode(&read_bytes(File::open(path)?)?)
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let utf8 = Zeroizing::new(converted(bytes).into_owned());
        let text = checked(&utf8).map_err(|place| io::Error::new(io::ErrorKind::InvalidData, place))?;
        Ok(Self {
            text: Zeroizing::new(text.to_owned()),
            encoding: Encoding::of(bytes),
        })
    }
}

impl std::fmt::Debug for TextFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TextFile").finish_non_exhaustive()
    }
}

/// Does the work of [`converted`] for a stream of any length.
#[derive(Debug)]
pub struct TextReader<R> {
    source: R,
    encoding: Encoding,
    /// Bytes of the source that are not converted yet.
    waiting: Vec<u8>,
    ready: io::Cursor<Vec<u8>>,
}

impl<R: Read> TextReader<R> {
    /// Reads the first bytes, which show the encoding.
    ///
    /// # Errors
    ///
    /// Those of the source.
    pub fn new(mut source: R) -> io::Result<Self> {
        let mut waiting = Vec::new();
        source.by_ref().take(HEAD_BYTES).read_to_end(&mut waiting)?;
        let encoding = Encoding::of(&waiting);
        waiting.drain(..encoding.mark_bytes);
        let mut reader = Self {
            source,
            encoding,
            waiting,
            ready: io::Cursor::default(),
        };
        reader.convert();
        Ok(reader)
    }

    fn convert(&mut self) {
        self.ready.set_position(0);
        self.ready.get_mut().clear();
        let used = self.encoding.convert(&self.waiting, self.ready.get_mut());
        self.waiting.drain(..used);
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if self.encoding.units == Units::Utf8 {
                return self.source.read(buffer);
            }
            let mut piece = vec![0; PIECE_BYTES];
            let count = self.source.read(&mut piece)?;
            if count == 0 {
                // The source may end inside a character.
                let is_cut = !std::mem::take(&mut self.waiting).is_empty();
                return if is_cut {
                    [INVALID].as_slice().read(buffer)
                } else {
                    Ok(0)
                };
            }
            piece.truncate(count);
            self.waiting.append(&mut piece);
            self.convert();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = \"Grüße 🦀\"\r\nb = 2\n";
    const HEADS: [&[u8]; 6] = [
        b"a = ",
        b"\xef\xbb\xbf",
        b"\xff\xfe",
        b"\xfe\xff",
        b"a\0 \0",
        b"\0a\0 ",
    ];

    /// Gives one byte at a time, so that every character is split.
    struct Drops<'a>(&'a [u8]);

    impl Read for Drops<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn streamed(bytes: &[u8]) -> Vec<u8> {
        let mut all = Vec::new();
        TextReader::new(Drops(bytes))
            .unwrap()
            .read_to_end(&mut all)
            .unwrap();
        all
    }

    #[test]
    fn every_encoding_gives_the_same_text_and_can_be_written_again() {
        for head in HEADS {
            let saved = Encoding::of(head).encode(TEXT);
            assert!(saved.starts_with(head));
            let file = TextFile::decode(&saved).unwrap();
            assert_eq!(*file.text, TEXT);
            assert_eq!(file.encoding.encode(&file.text), saved);
            assert_eq!(streamed(&saved), TEXT.as_bytes());
        }
    }

    #[test]
    fn a_stream_that_is_cut_anywhere_reads_like_a_file() {
        for head in HEADS {
            let saved = Encoding::of(head).encode(TEXT);
            for end in 0..saved.len() {
                assert_eq!(
                    streamed(&saved[..end]),
                    *converted(&saved[..end]),
                    "{head:?} {end}"
                );
            }
        }
    }

    #[test]
    fn other_bytes_are_reported_with_their_place() {
        for (bytes, line, column) in [
            (&b"a\n# \xc3\xa4 Gr\xfcn\n"[..], 2, 7),
            (b"\xff\xfea\0\n\0\x00\xd8b\0", 2, 1),
            (b"\xff\xfea\0b", 1, 2),
            (b"\xff\xfe\0\0a\0\0\0", 1, 1),
        ] {
            assert_eq!(checked(&converted(bytes)), Err(NotText { line, column }));
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = read_bytes(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
