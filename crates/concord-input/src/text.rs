//! Turns bytes into text. Text is UTF-8, or UTF-16 that starts with a byte order mark.
//!
//! Any other encoding is an error that names the line. So is a zero byte: without that rule, UTF-16 without a mark would
//! pass as UTF-8, and UTF-32 as UTF-16.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use zeroize::Zeroizing;

use crate::limits::FILE_BYTES_MAX;

/// Why text cannot have a zero byte, for a message that has named its line.
pub const ZERO_BYTE: &str =
    "the text has a zero byte, like UTF-16 without a byte order mark or UTF-32: save the text as UTF-8";
const MALFORMED: &str = "this character is neither UTF-8 nor UTF-16: save the text as UTF-8";

/// Stands for a part of UTF-16 that is invalid. It is never valid in UTF-8, so [`checked`] reports its place.
const INVALID: u8 = 0xff;
/// The length of the longest byte order mark.
const MARK_BYTES_MAX: u64 = 3;
/// The number of bytes that a [`TextReader`] converts at once.
const PIECE_BYTES: usize = 64 << 10;
/// The number of bytes that a decoder writes at once.
const DECODED_BYTES: usize = 1 << 10;

/// The place of bytes that are not text. It does not contain them, because they may be part of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: column {column}: {cause}")]
pub struct NotText {
    /// The line, counted from 1.
    pub line: usize,
    /// The character in that line, counted from 1.
    pub column: usize,
    cause: &'static str,
}

impl NotText {
    /// Returns the error for the byte that follows `before`.
    fn after(before: &[u8], cause: &'static str) -> Self {
        let lines = before.split(|byte| *byte == b'\n');
        let last = lines.clone().next_back().unwrap_or_default();
        Self {
            line: lines.count(),
            column: 1 + String::from_utf8_lossy(last).chars().count(),
            cause,
        }
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Returns the decoder that the byte order mark asks for, and the bytes behind the mark. UTF-8 needs no decoder.
fn split_mark(bytes: &[u8]) -> (Option<Decoder>, &[u8]) {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
    (decoder, bytes.split_at(mark_bytes).1)
}

/// Appends `bytes` to `out` as UTF-8. Unless they are the last ones, a character may continue in later bytes.
fn convert(decoder: &mut Decoder, mut bytes: &[u8], is_last: bool, out: &mut Vec<u8>) {
    let mut decoded = Zeroizing::new([0_u8; DECODED_BYTES]);
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(bytes, decoded.as_mut_slice(), is_last);
        out.extend_from_slice(decoded.split_at(written).0);
        bytes = bytes.split_at(read).1;
        match result {
            DecoderResult::InputEmpty => return,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => out.push(INVALID),
        }
    }
}

/// Removes a byte order mark, and converts UTF-16 to UTF-8. Does not check the result: see [`checked`].
pub fn converted(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (decoder, rest) = split_mark(bytes);
    let Some(mut decoder) = decoder else {
        return Cow::Borrowed(rest);
    };
    // Large enough for any text, so that no copy of a secret stays behind when it grows.
    let mut out = Vec::with_capacity(rest.len() / 2 * 3 + 1);
    convert(&mut decoder, rest, true, &mut out);
    Cow::Owned(out)
}

/// Returns UTF-8 as text.
///
/// # Errors
///
/// The place of the first zero byte, or else of the first byte that is not UTF-8.
pub fn checked(bytes: &[u8]) -> Result<&str, NotText> {
    if bytes.contains(&0) {
        let before = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
        return Err(NotText::after(before, ZERO_BYTE));
    }
    str::from_utf8(bytes).map_err(|error| NotText::after(bytes.split_at(error.valid_up_to()).0, MALFORMED))
}

/// Reads all bytes of a small file.
///
/// # Errors
///
/// Those of the file, or [`io::ErrorKind::FileTooLarge`] above [`FILE_BYTES_MAX`].
pub(crate) fn read_bytes(file: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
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
}

impl TextFile {
    /// Reads a file. Blocks.
    ///
    /// # Errors
    ///
    /// Those of [`read_bytes_upto`], or [`io::ErrorKind::InvalidData`] with a [`NotText`].
    pub fn read(path: &Path) -> io::Result<Self> {
        let bytes = read_bytes(File::open(path)?)?;
        let utf8 = Zeroizing::new(converted(&bytes).into_owned());
        let text = Zeroizing::new(checked(&utf8)?.to_owned());
        Ok(Self { text })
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
    decoder: Option<Decoder>,
    /// Whether the decoder has seen the end of the source. It accepts nothing after that.
    has_ended: bool,
    ready: io::Cursor<Vec<u8>>,
}

impl<R: Read> TextReader<R> {
    /// Reads the first bytes, which show the encoding.
    ///
    /// # Errors
    ///
    /// Those of the source.
    pub fn new(mut source: R) -> io::Result<Self> {
        let mut head = Vec::new();
        source.by_ref().take(MARK_BYTES_MAX).read_to_end(&mut head)?;
        let (mut decoder, rest) = split_mark(&head);
        let mut ready = Vec::new();
        match &mut decoder {
            Some(decoder) => convert(decoder, rest, false, &mut ready),
            None => ready.extend_from_slice(rest),
        }
        Ok(Self {
            source,
            decoder,
            has_ended: false,
            ready: io::Cursor::new(ready),
        })
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.has_ended {
                return Ok(count);
            }
            let Some(decoder) = &mut self.decoder else {
                return self.source.read(buffer);
            };
            let mut piece = vec![0; PIECE_BYTES];
            let count = self.source.read(&mut piece)?;
            piece.truncate(count);
            self.has_ended = count == 0;
            self.ready.set_position(0);
            self.ready.get_mut().clear();
            convert(decoder, &piece, self.has_ended, self.ready.get_mut());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = \"Grüße 🦀\"\r\nb = 2\n";

    fn in_every_encoding(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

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
    fn every_encoding_gives_the_same_text() {
        let text = TEXT.repeat(DECODED_BYTES);
        for saved in in_every_encoding(&text) {
            assert_eq!(checked(&converted(&saved)), Ok(text.as_str()));
            assert_eq!(streamed(&saved), text.as_bytes());
        }
    }

    #[test]
    fn a_stream_that_is_cut_anywhere_reads_like_a_file() {
        for saved in in_every_encoding(TEXT) {
            for end in 0..saved.len() {
                let part = &saved[..end];
                assert_eq!(streamed(part), *converted(part), "{part:?}");
            }
        }
    }

    #[test]
    fn other_bytes_are_reported_with_their_place() {
        for (bytes, line, column, cause) in [
            (&b"a\n# \xc3\xa4 Gr\xfcn\n"[..], 2, 7, MALFORMED),
            (b"\xff\xfea\0\n\0\x00\xd8b\0", 2, 1, MALFORMED),
            (b"\xff\xfea\0b", 1, 2, MALFORMED),
            // UTF-16 without a mark, also behind UTF-8.
            (b"a\0b\0", 1, 2, ZERO_BYTE),
            (b"\0a\0b", 1, 1, ZERO_BYTE),
            (b"\xfc\0b\0", 1, 2, ZERO_BYTE),
            (b"a\nb\0", 2, 2, ZERO_BYTE),
            // UTF-32 with a mark.
            (b"\xff\xfe\0\0a\0\0\0", 1, 1, ZERO_BYTE),
            (b"\0\0\xfe\xff\0\0\0a", 1, 1, ZERO_BYTE),
        ] {
            let expected = Err(NotText { line, column, cause });
            assert_eq!(checked(&converted(bytes)), expected, "{bytes:?}");
            assert_eq!(checked(&streamed(bytes)), expected, "{bytes:?}");
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = read_bytes(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
