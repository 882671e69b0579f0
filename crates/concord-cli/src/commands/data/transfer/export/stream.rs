//! Writes lines of JSON so that the output ends inside a record until it is complete.
//!
//! An export has no closing line, so only an unfinished record can tell a reader that something is missing.
//!
//! - Each write but the last ends inside a record.
//! - A pipe takes each write completely or not at all, because none is larger than [`PIPE_BYTES_MAX`].
//! - A file can take a part, if the disk is full or the process is killed. So it gets its new length first, and the missing
//!   part reads as zeros.
//! - A file that is open for appending cannot get its length first. A kill cuts a write only between two pages of the file,
//!   so no record ends there: see [`padded`]. If the disk is full, the command still runs, and shortens the file.

use std::fs::File;
use std::io::{self, Seek as _, Write};

use crate::os::{self, PIPE_BYTES_MAX};

/// Every size of a memory page is a multiple of this one.
const PAGE_BYTES: u64 = 4_096;

/// The output of an export.
pub(super) struct Stream<W> {
    /// Gets each piece with one call.
    writer: W,
    /// Never empty from the first record on: it has at least the end of the last one.
    pending: Vec<u8>,
    has_written: bool,
}

impl<W: Write> Stream<W> {
    pub(super) const fn new(writer: W) -> Self {
        Self {
            writer,
            pending: Vec::new(),
            has_written: false,
        }
    }

    /// Adds a JSON object that has no line end.
    pub(super) fn add(&mut self, record: &str) -> io::Result<()> {
        self.pending.extend_from_slice(record.as_bytes());
        self.pending.push(b'\n');
        let mut rest = self.pending.as_slice();
        while rest.len() > PIPE_BYTES_MAX {
            // A record without its line end is whole too.
            let is_inside = |end: &usize| rest.iter().skip(end - 1).take(2).all(|byte| *byte != b'\n');
            let end = (1..=PIPE_BYTES_MAX).rev().find(is_inside);
            let (piece, after) = rest.split_at(end.expect("an object has at least two bytes"));
            self.has_written = true;
            self.writer.write_all(piece)?;
            rest = after;
        }
        let written = self.pending.len() - rest.len();
        self.pending.drain(..written);
        Ok(())
    }

    /// Completes the output.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.writer.write_all(&self.pending)
    }

    /// Leaves the output incomplete. An empty one gets the start of a record, because it would be the export of no keys.
    pub(super) fn abandon(mut self) {
        if !self.has_written {
            // The command reports the error that has ended the export.
            drop(self.writer.write_all(b"{"));
        }
    }
}

/// Standard output without a buffer.
pub(super) struct Direct {
    file: File,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    /// A pipe, a socket or a device.
    Pipe,
    File,
    AppendedFile,
}

impl Direct {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let kind = if !os::is_regular(&file)? {
            Kind::Pipe
        } else if os::is_appending(&file)? {
            Kind::AppendedFile
        } else {
            Kind::File
        };
        Ok(Self { file, kind })
    }

    fn extend(&mut self, piece: &[u8]) -> io::Result<()> {
        let end = self.file.stream_position()? + piece.len() as u64;
        if self.file.metadata()?.len() < end {
            match self.file.set_len(end) {
                // Some file systems for object stores only append.
                Err(error) if is_unsupported(&error) => self.kind = Kind::AppendedFile,
                extended => extended?,
            }
        }
        self.file.write_all(piece)
    }

    fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        let piece = padded(piece, self.file.metadata()?.len());
        // A file takes only a part if it has no room. A second call could get a signal before the repair.
        let count = self.file.write(&piece)?;
        let (written, rest) = piece.split_at(count);
        if rest.is_empty() {
            return Ok(());
        }
        let ends_record = written.ends_with(b"\n") || rest.starts_with(b"\n");
        if ends_record {
            // Without its brace and line end, the record is unfinished.
            let length = self.file.metadata()?.len();
            self.file.set_len(length.saturating_sub(2))?;
        }
        Err(io::ErrorKind::StorageFull.into())
    }
}

/// Returns the bytes to write at this offset of a file. A record that would end with a page, with or without its line end,
/// gets one or two spaces before its closing brace. No piece ends between that brace and the line end.
fn padded(piece: &[u8], offset: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(piece.len());
    for line in piece.split_inclusive(|byte| *byte == b'\n') {
        let Some(open) = line.strip_suffix(b"}\n") else {
            bytes.extend_from_slice(line);
            continue;
        };
        bytes.extend_from_slice(open);
        while (1..=2).any(|more: u64| (offset + bytes.len() as u64 + more).is_multiple_of(PAGE_BYTES)) {
            bytes.push(b' ');
        }
        bytes.extend_from_slice(b"}\n");
    }
    bytes
}

fn is_unsupported(error: &io::Error) -> bool {
    [io::ErrorKind::Unsupported, io::ErrorKind::PermissionDenied].contains(&error.kind())
}

impl Write for Direct {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        match self.kind {
            Kind::Pipe => self.file.write_all(piece)?,
            Kind::File => self.extend(piece)?,
            Kind::AppendedFile => self.append(piece)?,
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps each write by itself.
    #[derive(Default)]
    struct Pieces(Vec<Vec<u8>>);

    impl Write for Pieces {
        fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
            self.0.push(piece.to_vec());
            Ok(piece.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn record(bytes: usize) -> String {
        format!("{{\"k\":\"{}\"}}", "x".repeat(bytes - 8))
    }

    #[test]
    fn only_the_last_write_ends_with_a_record() {
        let around = |size: usize| size - 3..size + 3;
        let sizes = (8..80)
            .chain(around(PIPE_BYTES_MAX))
            .chain(around(3 * PIPE_BYTES_MAX));
        for size in sizes {
            let record = record(size);
            let count = 4 * PIPE_BYTES_MAX / size + 2;
            let mut pieces = Pieces::default();
            let mut stream = Stream::new(&mut pieces);
            (0..count).for_each(|_| stream.add(&record).unwrap());
            stream.finish().unwrap();
            assert_eq!(pieces.0.concat(), format!("{record}\n").repeat(count).as_bytes());
            assert!(pieces.0.iter().all(|piece| piece.len() <= PIPE_BYTES_MAX));
            for piece in pieces.0.iter().rev().skip(1) {
                assert!(!piece.ends_with(b"}") && !piece.ends_with(b"\n"), "{size}");
            }
        }
    }

    #[test]
    fn no_page_of_an_appended_file_ends_with_a_record() {
        let page = usize::try_from(PAGE_BYTES).unwrap();
        // Without spaces, a line of 64 bytes would end each page of the first two files, with and without its line end.
        for earlier in [0, 1, 2, 700] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&vec![b'\n'; earlier]).unwrap();
            let output = Direct {
                file: File::options().append(true).open(file.path()).unwrap(),
                kind: Kind::AppendedFile,
            };
            let mut stream = Stream::new(output);
            (0..1_000).for_each(|_| stream.add(&record(63)).unwrap());
            stream.finish().unwrap();
            let mut bytes = std::fs::read(file.path()).unwrap();
            for page in bytes.chunks_exact(page) {
                assert!(!page.ends_with(b"}") && !page.ends_with(b"\n"), "{earlier}");
            }
            bytes.retain(|byte| *byte != b' ');
            assert_eq!(
                &bytes[earlier..],
                format!("{}\n", record(63)).repeat(1_000).as_bytes()
            );
        }
    }

    #[test]
    fn an_abandoned_output_is_neither_empty_nor_whole() {
        for count in 0..200 {
            let mut output = Vec::new();
            let mut stream = Stream::new(&mut output);
            (0..count).for_each(|_| stream.add(&record(63)).unwrap());
            stream.abandon();
            assert!(
                output.last().is_some_and(|last| !b"}\n".contains(last)),
                "{count}"
            );
        }
    }
}
