//! The limits of the machine: what no store on it can exceed.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use crate::load::constant::{Constant, serve};
use crate::load::grpc::{self, Grpc};
use crate::load::{Consistency, KeySpace, Options, Outcome, Row, histogram, run};

/// The size of a write to the disk.
const BLOCK_BYTES: usize = 4_096;
/// The blocks of the file that is written again and again.
const BLOCKS: usize = 2_048;
/// The nodes of a cluster, which share the disk here.
const NODES: usize = 3;
/// The callers of the constant page.
const CALLERS: usize = 64;

/// Measures the disk of `directory`, the loopback interface, and servers whose answer is constant.
///
/// # Errors
///
/// When one of them does not work.
pub(super) async fn measure(directory: &Path, options: &Options) -> Result<Vec<(String, Row)>, String> {
    let length = Duration::from_secs_f64(options.seconds / 2.0);
    let mut limits = Vec::new();
    for (name, files) in [
        ("fdatasync of 4 KiB", 1),
        ("the same in three files at once", NODES),
    ] {
        let disk = directory.to_owned();
        let row = blocking(move || sync_files(&disk, files, length)).await;
        let row = row.map_err(|error| format!("{}: {error}", directory.display()))?;
        limits.push((name.to_owned(), row));
    }
    let loopback = |error| format!("loopback: {error}");
    let network = blocking(move || round_trips(length)).await.map_err(loopback)?;
    limits.push(("round trip of a byte over loopback".to_owned(), network));

    let keys = Arc::new(KeySpace::new(1, options.value_bytes, options.seed));
    let address = serve(br#"{"status":"ok","data":{"revision":123456}}"#).await;
    let page = Constant::new(address.map_err(loopback)?, Consistency::Leader);
    let (callers, outcome) = (CALLERS, run(&page, &keys, options, CALLERS).await?);
    limits.push((
        format!("constant page over HTTP, {callers} callers"),
        Row { callers, outcome },
    ));
    let address = grpc::constant::serve().await.map_err(loopback)?;
    let answer = Grpc::new(vec![address.to_string()], Consistency::Leader);
    for (callers, name) in [
        (1, "1 caller".to_owned()),
        (CALLERS, format!("{CALLERS} callers")),
    ] {
        let outcome = run(&answer, &keys, options, callers).await?;
        limits.push((
            format!("constant answer over gRPC, {name}"),
            Row { callers, outcome },
        ));
    }
    match limits.iter().find(|(_, row)| !row.outcome.errors.is_empty()) {
        Some((name, row)) => Err(format!("{name}: {:?}", row.outcome.errors)),
        None => Ok(limits),
    }
}

async fn blocking(work: impl FnOnce() -> io::Result<Row> + Send + 'static) -> io::Result<Row> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

/// Repeats an operation for this long.
fn repeat(length: Duration, mut operation: impl FnMut() -> io::Result<()>) -> io::Result<Row> {
    let mut latency = histogram();
    let began = Instant::now();
    let mut now = began;
    while now - began < length {
        operation()?;
        let ended = Instant::now();
        latency.saturating_record(u64::try_from((ended - now).as_nanos()).unwrap_or(u64::MAX));
        now = ended;
    }
    let outcome = Outcome {
        operations: latency.len(),
        errors: std::collections::BTreeMap::new(),
        not_started: 0,
        seconds: (now - began).as_secs_f64(),
        cpu_seconds: None,
        server: None,
        latency,
    };
    Ok(Row { callers: 1, outcome })
}

/// Syncs several files at the same time, as the nodes of a cluster do for each write. Returns the figures of one file.
fn sync_files(directory: &Path, count: usize, length: Duration) -> io::Result<Row> {
    let files: Vec<File> = (0..count)
        .map(|_| prepared(directory))
        .collect::<io::Result<_>>()?;
    let begin = Barrier::new(count);
    let sync = |file| {
        begin.wait();
        sync_blocks(file, length)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = files
            .into_iter()
            .map(|file| scope.spawn(move || sync(file)))
            .collect();
        let mut row = Err(io::Error::other("no file to sync"));
        for thread in threads {
            row = Ok(thread
                .join()
                .map_err(|_| io::Error::other("a thread panicked"))??);
        }
        row
    })
}

/// Returns a file that already has its length, like a log that was prepared.
fn prepared(directory: &Path) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    file.write_all(&vec![0; BLOCK_BYTES * BLOCKS])?;
    file.sync_all()?;
    file.rewind()?;
    Ok(file)
}

fn sync_blocks(mut file: File, length: Duration) -> io::Result<Row> {
    let block = [7; BLOCK_BYTES];
    let mut written = 0;
    repeat(length, || {
        file.write_all(&block)?;
        written += 1;
        if written % BLOCKS == 0 {
            file.seek(SeekFrom::Start(0))?;
        }
        file.sync_data()
    })
}

fn round_trips(length: Duration) -> io::Result<Row> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    // Ends when the near side is closed.
    let echo = thread::spawn(move || {
        let mut byte = [0];
        while far.read_exact(&mut byte).is_ok() && far.write_all(&byte).is_ok() {}
    });
    let mut byte = [7];
    let row = repeat(length, || {
        near.write_all(&byte)?;
        near.read_exact(&mut byte)
    });
    drop(near);
    let _ = echo.join();
    row
}

/// Returns the type of a file system in memory that holds the directory, by the list of mounts of Linux. Syncing costs
/// nothing there.
pub(super) fn memory_disk<'a>(mounts: &'a str, directory: &Path) -> Option<&'a str> {
    mounts
        .lines()
        .filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            Some((fields.next()?, fields.next()?))
        })
        .filter(|(place, _)| directory.starts_with(place))
        // The longest path is the closest mount. Of two at the same place, the later one covers the other.
        .max_by_key(|(place, _)| place.len())
        .map(|(_, kind)| kind)
        .filter(|kind| matches!(*kind, "tmpfs" | "ramfs"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::driver::{Driver as _, Session as _};

    #[test]
    fn directory_in_memory_is_recognized() {
        let mounts = "/dev/vda / ext4 rw 0 0\ntmpfs /run tmpfs rw 0 0\n/dev/vdb /run/disk ext4 rw 0 0\n";
        assert_eq!(memory_disk(mounts, Path::new("/run/user")), Some("tmpfs"));
        for directory in ["/run/disk/x", "/running", "/"] {
            assert_eq!(memory_disk(mounts, Path::new(directory)), None, "{directory}");
        }
        assert_eq!(memory_disk("", Path::new("/")), None);
    }

    #[tokio::test]
    async fn the_driver_accepts_the_constant_answer_over_grpc() {
        let address = grpc::constant::serve().await.unwrap();
        let driver = Grpc::new(vec![address.to_string()], Consistency::Leader);
        let mut session = driver.session(0).await.unwrap();
        let keys = KeySpace::new(1, 100, 1);
        // More than fits into the window of the connection.
        for _ in 0..100 {
            assert_eq!(session.put(&keys, 0, &[7; 1_000]).await, Ok(()));
        }
    }

    #[test]
    fn disk_and_loopback_are_measured() {
        let length = Duration::from_millis(5);
        let directory = tempfile::tempdir().unwrap();
        assert!(sync_files(directory.path(), NODES, length).unwrap().is_clean());
        assert!(round_trips(length).unwrap().is_clean());
        assert!(sync_files(Path::new("no/such/disk"), 1, length).is_err());
    }
}
