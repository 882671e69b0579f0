//! Reads a file from a position towards its beginning, line by line. It parses nothing.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use crate::limits::AUDIT_LINE_BYTES_MAX;

/// The sizes of the first and the largest read of [`Backward`]. Most callers need only the last line.
const BACKWARD_BYTES_MIN: u64 = 4 << 10;
const BACKWARD_BYTES_MAX: u64 = 256 << 10;

/// Reads the lines of a file backwards. Bytes after the last line feed are an unfinished line and are
/// skipped. Of a line that is longer than any valid one, only the end is returned, so that it does not fill the
/// memory.
#[derive(Debug)]
pub(super) struct Backward {
    file: File,
    /// The offset of `buffer` in the file.
    begin: u64,
    /// Bytes that were read but not returned yet.
    buffer: Vec<u8>,
    is_trimmed: bool,
    /// The size of the next read.
    read_bytes: u64,
}

impl Backward {
    pub(super) fn new(file: File, end: u64) -> Self {
        Self {
            file,
            begin: end,
            buffer: Vec::new(),
            is_trimmed: false,
            read_bytes: BACKWARD_BYTES_MIN,
        }
    }

    /// Returns the previous line without its line feed, and its offset in the file.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        loop {
            if !self.is_trimmed
                && let Some(feed) = self.buffer.iter().rposition(|byte| *byte == b'\n')
            {
                self.buffer.truncate(feed);
                self.is_trimmed = true;
            }
            if self.is_trimmed {
                if let Some(feed) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                    let line = self.buffer.split_off(feed + 1);
                    let offset = self.begin + self.buffer.len() as u64;
                    self.buffer.truncate(feed);
                    return Ok(Some((offset, line)));
                }
                if self.begin == 0 {
                    if self.buffer.is_empty() {
                        return Ok(None);
                    }
                    return Ok(Some((0, std::mem::take(&mut self.buffer))));
                }
                if self.buffer.len() as u64 >= AUDIT_LINE_BYTES_MAX {
                    self.is_trimmed = false;
                    return Ok(Some((self.begin, std::mem::take(&mut self.buffer))));
                }
            } else {
                self.buffer.clear();
            }
            if self.begin == 0 {
                return Ok(None);
            }
            self.read_more()?;
        }
    }

    fn read_more(&mut self) -> io::Result<()> {
        let size = self.begin.min(self.read_bytes);
        self.read_bytes = BACKWARD_BYTES_MAX.min(self.read_bytes * 2);
        self.begin -= size;
        self.file.seek(SeekFrom::Start(self.begin))?;
        // Without room, `read_to_end` begins with 32 bytes, and needs eight system calls for the last line of a file.
        let mut more = Vec::with_capacity(usize::try_from(size).unwrap_or_default() + self.buffer.len());
        (&self.file).take(size).read_to_end(&mut more)?;
        more.append(&mut self.buffer);
        self.buffer = more;
        Ok(())
    }
}
