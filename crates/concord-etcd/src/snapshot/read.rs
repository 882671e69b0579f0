//! Reads the pages and buckets of a snapshot file.

use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::error::SnapshotError;
use super::page::{
    BRANCH, ELEMENT_BYTES, HEAD_BYTES, Head, IS_BUCKET, LEAF, META_BYTES, Meta, PAGE_SIZES, array,
};

/// The size of the SHA-256 at the end of a file.
const DIGEST_BYTES: u64 = 32;
/// The database has a multiple of this many bytes, so the rest shows whether a SHA-256 follows.
const SECTOR_BYTES: u64 = 512;
/// The largest page with its further pages. It has at least one value, and etcd's are of 1.5 MiB by default.
const PAGE_BYTES_MAX: u64 = 256 << 20;
/// The largest branch with its further pages. etcd divides branches that are longer than a page, and keys are short.
const BRANCH_BYTES_MAX: u64 = 1 << 20;
/// The greatest depth of a tree. With two children for each branch, this is more than any file has pages.
const DEPTH_MAX: usize = 64;

/// A snapshot of etcd, or a copy of the file `member/snap/db` of one of its members. See the [module](super).
///
/// ```no_run
/// use concord_etcd::snapshot::SnapshotFile;
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let mut snapshot = SnapshotFile::open(std::fs::File::open("snapshot.db")?)?;
/// for lease in snapshot.leases()? {
///     println!("lease {} of {} s", lease.id, lease.ttl_seconds);
/// }
/// for found in snapshot.live_keys()? {
///     let found = found?;
///     println!("{} bytes of {:?}", found.value.len(), found.key);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct SnapshotFile<F> {
    file: F,
    /// The size of the database, without the SHA-256.
    bytes: u64,
    meta: Meta,
}

/// A lease of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotLease {
    /// Its id.
    pub id: i64,
    /// Its time to live.
    pub ttl_seconds: i64,
}

/// The message `leasepb.Lease`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct LeaseMessage {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl: i64,
    #[prost(int64, tag = "3")]
    pub(super) remaining_ttl: i64,
}

impl<F: Read + Seek> SnapshotFile<F> {
    /// Opens a file. If it ends with a SHA-256, this reads the whole file to check it.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is not a snapshot, or does not match its SHA-256.
    pub fn open(mut file: F) -> Result<Self, SnapshotError> {
        let length = file.seek(SeekFrom::End(0))?;
        let has_digest = match length % SECTOR_BYTES {
            0 => false,
            DIGEST_BYTES => true,
            _ => {
                return Err(SnapshotError::damaged(
                    length,
                    "the file is cut off, or is not a snapshot of etcd",
                ));
            }
        };
        let bytes = if has_digest { length - DIGEST_BYTES } else { length };
        if has_digest {
            check_digest(&mut file, bytes)?;
        }
        let meta = find_meta(&mut file, bytes)?;
        let needed = meta.pages.saturating_mul(meta.page_bytes.into());
        if needed > bytes {
            let what = format!("the file is cut off: the database has {needed} bytes");
            return Err(SnapshotError::damaged(bytes, what));
        }
        Ok(Self { file, bytes, meta })
    }

    /// Returns whether no writer has committed since the file was opened.
    pub(crate) fn is_newest(&mut self) -> Result<bool, SnapshotError> {
        Ok(find_meta(&mut self.file, self.bytes)?.transaction == self.meta.transaction)
    }

    /// Returns all leases, in the order of their ids.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or is damaged.
    pub fn leases(&mut self) -> Result<Vec<SnapshotLease>, SnapshotError> {
        let read = |entry: Result<Entry, SnapshotError>| {
            let entry = entry?;
            let lease = LeaseMessage::decode(entry.value);
            let lease = lease.map_err(|error| {
                SnapshotError::damaged(entry.offset, format!("a lease cannot be read: {error}"))
            })?;
            Ok(SnapshotLease {
                id: lease.id,
                ttl_seconds: lease.ttl,
            })
        };
        match self.bucket(b"lease")? {
            Some(leases) => leases.map(read).collect(),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the entries of a bucket, in order. `None`: there is no such bucket.
    pub(crate) fn bucket(&mut self, name: &[u8]) -> Result<Option<Entries<'_, F>>, SnapshotError> {
        let root = self.page(self.meta.root)?;
        let mut found = None;
        for entry in self.entries(root) {
            let entry = entry?;
            if entry.key == name {
                found = Some(entry);
                break;
            }
        }
        let Some(bucket) = found else { return Ok(None) };
        let damaged = |what| SnapshotError::damaged(bucket.offset, what);
        if !bucket.is_bucket {
            return Err(damaged("a bucket is expected here"));
        }
        let root = array(&bucket.value, 0).map(u64::from_le_bytes);
        let page = match root.ok_or_else(|| damaged("a bucket is cut off"))? {
            0 => {
                let offset = bucket.offset.saturating_add(INLINE_AT as u64);
                Page::new(bucket.value.slice(INLINE_AT.min(bucket.value.len())..), offset)?
            }
            root => self.page(root)?,
        };
        Ok(Some(self.entries(page)))
    }

    fn entries(&mut self, root: Page) -> Entries<'_, F> {
        Entries {
            file: self,
            open: vec![(root, 0)],
            visited: 0,
            bytes: 0,
            last: None,
        }
    }

    /// Reads a page with the pages that it continues on.
    fn page(&mut self, id: u64) -> Result<Page, SnapshotError> {
        let page_bytes = u64::from(self.meta.page_bytes);
        let offset = id.saturating_mul(page_bytes);
        if id >= self.meta.pages {
            return Err(SnapshotError::damaged(
                self.meta.root.saturating_mul(page_bytes),
                format!("page {id} does not exist"),
            ));
        }
        let page = read_at(&mut self.file, offset, page_bytes)?;
        let damaged = |what: &str| SnapshotError::damaged(offset, what);
        let head = Head::read(&page).ok_or_else(|| damaged("a page is cut off"))?;
        if head.id != id {
            return Err(damaged("this is another page than the expected one"));
        }
        if head.overflow == 0 {
            return Page::new(page, offset);
        }
        let pages = u64::from(head.overflow) + 1;
        if pages > self.meta.pages - id {
            return Err(damaged("a page is longer than the file"));
        }
        let bytes = pages.saturating_mul(page_bytes);
        let limit = match head.flags {
            BRANCH => BRANCH_BYTES_MAX,
            _ => PAGE_BYTES_MAX,
        };
        if bytes > limit {
            return Err(damaged("a page is too long"));
        }
        Page::new(read_at(&mut self.file, offset, bytes)?, offset)
    }
}

/// The position of the page in a bucket without pages of its own.
const INLINE_AT: usize = 16;

/// Reads bytes that the file has, as its size shows.
fn read_at<F: Read + Seek>(file: &mut F, offset: u64, bytes: u64) -> Result<Bytes, SnapshotError> {
    file.seek(SeekFrom::Start(offset))?;
    let mut read = Vec::with_capacity(usize::try_from(bytes).unwrap_or_default());
    file.by_ref().take(bytes).read_to_end(&mut read)?;
    if read.len() as u64 != bytes {
        return Err(SnapshotError::damaged(
            offset,
            "the file became shorter while it was read",
        ));
    }
    Ok(read.into())
}

fn check_digest<F: Read + Seek>(file: &mut F, bytes: u64) -> Result<(), SnapshotError> {
    let expected = read_at(file, bytes, DIGEST_BYTES)?;
    file.seek(SeekFrom::Start(0))?;
    let (mut digest, mut rest, mut buffer) = (Sha256::new(), bytes, vec![0; 256 << 10]);
    while rest > 0 {
        let wanted = usize::try_from(rest).unwrap_or(usize::MAX).min(buffer.len());
        let read = file.read(buffer.get_mut(..wanted).unwrap_or_default())?;
        if read == 0 {
            return Err(SnapshotError::damaged(
                bytes - rest,
                "the file became shorter while it was read",
            ));
        }
        digest.update(buffer.get(..read).unwrap_or_default());
        rest -= read as u64;
    }
    if digest.finalize().as_slice() != expected {
        return Err(SnapshotError::damaged(
            bytes,
            "the SHA-256 of the file does not match its content",
        ));
    }
    Ok(())
}

/// Returns the latest valid meta page.
fn find_meta<F: Read + Seek>(file: &mut F, bytes: u64) -> Result<Meta, SnapshotError> {
    let mut newest: Option<Meta> = None;
    let mut first_error = None;
    // The second page starts after the first one, whose size is known only if the first one is valid.
    for offset in std::iter::once(0).chain(PAGE_SIZES) {
        if bytes < offset.saturating_add(META_BYTES as u64) {
            continue;
        }
        let page = read_at(file, offset, META_BYTES as u64)?;
        match Meta::read(&page) {
            Ok(meta) => {
                let page_bytes = u64::from(meta.page_bytes);
                let fits = PAGE_SIZES.contains(&page_bytes) && (offset == 0 || offset == page_bytes);
                if fits && newest.is_none_or(|newest| newest.transaction < meta.transaction) {
                    newest = Some(meta);
                }
            }
            Err(what) => first_error = first_error.or(Some(what)),
        }
    }
    let what = first_error.unwrap_or("the file is too short");
    newest.ok_or_else(|| SnapshotError::damaged(0, what))
}

/// A leaf or a branch.
#[derive(Debug)]
struct Page {
    bytes: Bytes,
    /// The position in the file.
    offset: u64,
    head: Head,
}

impl Page {
    fn new(bytes: Bytes, offset: u64) -> Result<Self, SnapshotError> {
        match Head::read(&bytes) {
            Some(head) if head.flags == LEAF || head.flags == BRANCH => Ok(Self { bytes, offset, head }),
            Some(_) => Err(SnapshotError::damaged(
                offset,
                "this page is neither a leaf nor a branch",
            )),
            None => Err(SnapshotError::damaged(offset, "a page is cut off")),
        }
    }

    /// Returns the bytes at a distance from an element, with their position in the page.
    fn part(&self, element: usize, distance: u32, length: u32) -> Option<(usize, Bytes)> {
        let start = element.checked_add(usize::try_from(distance).ok()?)?;
        let end = start.checked_add(usize::try_from(length).ok()?)?;
        (end <= self.bytes.len()).then(|| (start, self.bytes.slice(start..end)))
    }

    /// Returns the first key of a child of this branch.
    fn first_key_of(&self, number: u16) -> Option<Bytes> {
        let element = HEAD_BYTES + usize::from(number) * ELEMENT_BYTES;
        let small = |at| array(&self.bytes, element + at).map(u32::from_le_bytes);
        Some(self.part(element, small(0)?, small(4)?)?.1)
    }

    /// Returns an entry of a leaf, or the child of a branch.
    fn element(&self, number: u16) -> Result<Element, SnapshotError> {
        let element = HEAD_BYTES + usize::from(number) * ELEMENT_BYTES;
        let offset = self.offset.saturating_add(element as u64);
        let damaged = || SnapshotError::damaged(offset, "an element refers to bytes outside of its page");
        let small = |at| array(&self.bytes, element + at).map(u32::from_le_bytes);
        if self.head.flags == BRANCH {
            let child = array(&self.bytes, element + 8).map(u64::from_le_bytes);
            return child.map(Element::Child).ok_or_else(damaged);
        }
        let (Some(flags), Some(distance), Some(key_bytes), Some(value_bytes)) =
            (small(0), small(4), small(8), small(12))
        else {
            return Err(damaged());
        };
        let (_, key) = self.part(element, distance, key_bytes).ok_or_else(damaged)?;
        let after_key = distance.checked_add(key_bytes).ok_or_else(damaged)?;
        let (at, value) = self.part(element, after_key, value_bytes).ok_or_else(damaged)?;
        Ok(Element::Entry(Entry {
            is_bucket: flags & IS_BUCKET != 0,
            key,
            value,
            offset: self.offset.saturating_add(at as u64),
        }))
    }
}

/// An element of a page.
enum Element {
    Entry(Entry),
    Child(u64),
}

/// An entry of a bucket.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    is_bucket: bool,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The position of the value in the file.
    pub(crate) offset: u64,
}

impl Entry {
    /// Returns whether this entry of the bucket `key` is a delete: its key is a revision, `_`, an order and `t`.
    pub(crate) fn is_delete(&self) -> bool {
        self.key.len() == 18 && self.key.ends_with(b"t")
    }
}

/// The entries of a bucket, in order. Ends after the first error.
#[derive(Debug)]
pub(crate) struct Entries<'f, F> {
    file: &'f mut SnapshotFile<F>,
    /// The pages from the root to the current leaf, each with the number of its next element.
    open: Vec<(Page, u16)>,
    /// The number of pages that were read. No page occurs twice in a tree.
    visited: u64,
    /// The bytes of all keys and values so far. They do not overlap, so the file has more.
    bytes: u64,
    last: Option<Bytes>,
}

impl<F: Read + Seek> Entries<'_, F> {
    /// Skips the leaves before the one that can have this key. Call it before the first entry.
    pub(crate) fn skip_leaves_before(&mut self, key: &[u8]) -> Result<(), SnapshotError> {
        while self.open.len() < DEPTH_MAX
            && let Some((page, next)) = self.open.last_mut().filter(|(page, _)| page.head.flags == BRANCH)
        {
            let is_before = |number: &u16| page.first_key_of(*number).is_some_and(|first| first <= key);
            let number = (0..page.head.count).rfind(is_before).unwrap_or_default();
            let Element::Child(id) = page.element(number)? else {
                break;
            };
            *next = number + 1;
            self.open.push((self.file.page(id)?, 0));
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<Entry>, SnapshotError> {
        while let Some((page, next)) = self.open.last_mut() {
            if *next >= page.head.count {
                self.open.pop();
                continue;
            }
            let element = page.element(*next)?;
            let offset = page.offset;
            *next += 1;
            let entry = match element {
                Element::Entry(entry) => entry,
                Element::Child(id) => {
                    let child = self.file.page(id)?;
                    self.visited += u64::from(child.head.overflow) + 1;
                    if self.open.len() >= DEPTH_MAX || self.visited > self.file.meta.pages {
                        return Err(SnapshotError::damaged(
                            offset,
                            "pages refer to each other in a circle",
                        ));
                    }
                    self.open.push((child, 0));
                    continue;
                }
            };
            if self.last.as_ref().is_some_and(|last| *last >= entry.key) {
                return Err(SnapshotError::damaged(
                    entry.offset,
                    "the keys of a bucket are out of order",
                ));
            }
            let bytes = entry.key.len().saturating_add(entry.value.len()) as u64;
            self.bytes = self.bytes.saturating_add(bytes);
            if self.bytes > self.file.bytes {
                return Err(SnapshotError::damaged(
                    entry.offset,
                    "the entries of a bucket overlap",
                ));
            }
            self.last = Some(entry.key.clone());
            return Ok(Some(entry));
        }
        Ok(None)
    }
}

impl<F: Read + Seek> Iterator for Entries<'_, F> {
    type Item = Result<Entry, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.advance().transpose();
        if let Some(Err(_)) = &next {
            self.open.clear();
        }
        next
    }
}
