//! The files of a continuous archive: their format, damage, and merges that are interrupted.

use std::collections::BTreeSet;

use concord_core::error::{Error, ErrorKind};
use concord_raft::archive::{Archive, Link, Mark, Part, Point, Replay, SeriesId, Witness};
use concord_raft::node::CommittedEntry;

use super::*;

const WRITER: NodeId = NodeId::new(3);
const SERIES: SeriesId = SeriesId {
    history: 1,
    origin: LogIndex::new(2),
};

/// Returns entry `index`, from 3 on, which follows `store(5)`. It writes two keys, at the time `index` seconds.
fn entry(index: u64) -> CommittedEntry {
    let put = |key: &str| {
        let command = Command::Put {
            key: Key::try_from(key).unwrap(),
            value: Value::text(format!("{index}")).into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        bytes.into()
    };
    let group = Group {
        session: SessionId::new(1),
        first_sequence: index * 2,
        acked_below: 1,
        opens: false,
        requests: vec![put("a"), put("b")],
    };
    let (proposed_at, groups, mut batch) = (Timestamp::new(index * 1_000), vec![group], Vec::new());
    Batch { proposed_at, groups }.encode(&mut batch);
    CommittedEntry {
        index: LogIndex::new(index),
        term: Term::new(1),
        batch: batch.into(),
    }
}

fn part(archive: &Archive, after: u64, last: u64) -> Part {
    linked(archive, (after, None), last)
}

fn linked(archive: &Archive, (after, previous): (u64, Option<Link>), last: u64) -> Part {
    let entries: Vec<_> = (after + 1..=last).map(entry).collect();
    let end = Mark {
        index: LogIndex::new(last),
        revision: Revision::new(last * 2 + 2),
        at: Timestamp::new(last * 1_000),
    };
    archive
        .write_linked(
            WRITER,
            SERIES,
            (LogIndex::new(after), previous),
            (end, true),
            &entries,
        )
        .unwrap()
}

/// Writes a base at revision 6, and parts.
pub(super) fn archive(backups: &BackupRepository, parts: &[(u64, u64)]) -> (Archive, Vec<PathBuf>) {
    let (archive, store) = (Archive::of(backups, 9), store(5));
    archive
        .write_base::<Store>(SERIES, &header(&store, 1_000), &store.view())
        .unwrap();
    let path =
        |(after, last): &(u64, u64)| archive.location().join(part(&archive, *after, *last).to_string());
    let paths = parts.iter().map(path).collect();
    (archive, paths)
}

pub(super) fn revision_at(archive: &Archive, point: Point) -> Result<u64, Error> {
    let replay = Replay::<Store>::to(archive, &archive.catalog()?, point, u64::MAX)?;
    Ok(replay.view().revision().get())
}

#[test]
fn an_archive_of_the_first_format_is_read() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/archive");
    let backups = BackupRepository::directory(&root, Arc::new(concord_raft::os::OsDisk));
    if std::env::var_os("CONCORD_WRITE_TESTDATA").is_some() {
        archive(&backups, &[(2, 4)]);
    }
    let archive = Archive::all(&backups).unwrap().remove(0);
    assert!(archive.verify().unwrap().damaged.is_empty());
    let time = |ms| Point::Time(Timestamp::new(ms));
    let points = [
        Point::Revision(Revision::new(7)),
        time(2_999),
        time(3_000),
        Point::End,
    ];
    assert_eq!(
        points.map(|point| revision_at(&archive, point).unwrap()),
        [7, 6, 8, 10]
    );
    let refusals = [
        Point::Revision(Revision::new(5)),
        time(999),
        Point::Revision(Revision::new(11)),
    ];
    let kinds = refusals.map(|point| revision_at(&archive, point).unwrap_err().kind());
    assert_eq!(
        kinds,
        [
            ErrorKind::Compacted,
            ErrorKind::Compacted,
            ErrorKind::FutureRevision
        ]
    );
    let too_large = Replay::<Store>::to(&archive, &archive.catalog().unwrap(), Point::End, 10);
    assert_eq!(too_large.unwrap_err().kind(), ErrorKind::Overloaded);
}

#[test]
fn a_damaged_or_missing_part_is_named() {
    let disk = SimDisk::new(1);
    let (archive, paths) = archive(&directory(&disk), &[(2, 3), (3, 4), (4, 5)]);
    let whole = disk.contents(&paths[1]).unwrap();
    let flipped = (0..whole.len()).map(|offset| {
        let mut bytes = whole.clone();
        bytes[offset] ^= 4;
        bytes
    });
    let cut = (0..whole.len()).map(|len| whole[..len].to_vec());
    for bytes in flipped.chain(cut).chain(disk.contents(&paths[2])) {
        disk.set_contents(&paths[1], &bytes);
        let error = revision_at(&archive, Point::End).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        let name = paths[1].file_name().unwrap().to_str().unwrap();
        assert!(error.message().contains(name), "{error}");
    }
    assert_eq!(archive.verify().unwrap().damaged.len(), 1);
    let (catalog, mut damaged) = (archive.catalog().unwrap(), BTreeSet::new());
    let mut merge = || {
        archive
            .merge(WRITER, &catalog.series()[0], &mut damaged)
            .unwrap()
            .len()
    };
    assert_eq!(
        [merge(), merge()],
        [1, 0],
        "damage is reported once, and is not merged"
    );

    disk.lose(&paths[1]);
    let error = revision_at(&archive, Point::End).unwrap_err();
    assert!(
        error.message().contains("log entries 4 to 4, after revision 8"),
        "{error}"
    );
    assert!(error.message().contains("its own backup directory"), "{error}");
    assert_eq!(archive.catalog().unwrap().missing(), [error.message()]);
    assert_eq!(
        revision_at(&archive, Point::Revision(Revision::new(8))).unwrap(),
        8
    );
}

#[test]
fn a_merge_loses_no_entry_whenever_the_power_fails() {
    for changes in 0.. {
        let disk = SimDisk::new(changes);
        // Two writers have made parts that overlap.
        let (archive, _) = archive(
            &directory(&disk),
            &[(2, 2), (2, 4), (3, 4), (3, 6), (6, 7), (7, 9)],
        );
        let listed = archive.catalog().unwrap();
        let merge = || {
            let catalog = archive.catalog()?;
            archive.remove_drafts(&catalog, WRITER)?;
            archive.merge(WRITER, &catalog.series()[0], &mut BTreeSet::new())
        };
        disk.stop_after(changes);
        let is_done = merge().is_ok();
        disk.power_cut();
        assert_eq!(revision_at(&archive, Point::End).unwrap(), 20);
        merge().unwrap();
        assert_eq!(disk.paths().len(), 2, "{:?}", disk.paths());
        let replay = Replay::<Store>::to(&archive, &listed, Point::End, u64::MAX).unwrap();
        assert_eq!(
            replay.view().revision().get(),
            20,
            "a reader with an older listing finds the new file"
        );
        if is_done {
            return;
        }
    }
}

#[test]
fn old_files_stay_while_the_base_after_them_is_damaged() {
    let disk = SimDisk::new(1);
    let (archive, _) = archive(&directory(&disk), &[(2, 3), (3, 4), (4, 5)]);
    let point = Point::Time(Timestamp::new(4_000));
    let view = Replay::<Store>::to(&archive, &archive.catalog().unwrap(), point, u64::MAX)
        .unwrap()
        .view();
    let header = BackupHeader {
        applied: view.applied(),
        revision: view.revision(),
        ..header(&store(0), 4_000)
    };
    archive.write_base::<Store>(SERIES, &header, &view).unwrap();
    let catalog = archive.catalog().unwrap();
    let base = archive.location().join(catalog.series()[0].bases[1].to_string());
    let files_after = |oldest| {
        archive
            .expire(&catalog, Timestamp::new(oldest))
            .map(|()| disk.paths().len())
    };
    assert_eq!(files_after(3_999).unwrap(), 5);
    disk.flip(&base, 200, 1);
    assert!(files_after(4_000).is_err() && disk.paths().len() == 5);
    disk.flip(&base, 200, 1);
    assert_eq!(files_after(4_000).unwrap(), 3);
    assert_eq!(revision_at(&archive, Point::End).unwrap(), 12);
}

/// Records a state as that of the live store at the end of the archive.
fn record(archive: &Archive, state: Point) {
    let catalog = archive.catalog().unwrap();
    let view = Replay::<Store>::to(archive, &catalog, state, u64::MAX)
        .unwrap()
        .view();
    let witness = Witness::of::<Store>(catalog.newest().unwrap(), &view);
    archive
        .record(WRITER, &catalog, &catalog.start_for(state).unwrap().1, &witness)
        .unwrap();
}

#[test]
fn an_archive_of_the_second_format_is_proven() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/archive-2");
    let backups = BackupRepository::directory(&root, Arc::new(concord_raft::os::OsDisk));
    if std::env::var_os("CONCORD_WRITE_TESTDATA").is_some() {
        let (archive, _) = archive(&backups, &[(2, 3)]);
        let end = linked(&archive, (3, Some(Link::to(&entry(3)))), 4).end;
        record(&archive, Point::End);
        archive.begin_history(WRITER, 2, end).unwrap();
        let parent = "0002-000000000000004-000000000000004-r10-t4000-h1.parent";
        std::fs::write(archive.location().join(parent), "\n").unwrap();
    }
    let archive = Archive::all(&backups).unwrap().remove(0);
    let verified = archive.verify().unwrap();
    let (proven, errors) = archive.replay_all::<Store>(&verified.catalog);
    assert!(verified.damaged.is_empty() && errors.is_empty(), "{errors:?}");
    assert_eq!((verified.catalog.history(), proven[0].revision.get()), (2, 10));
}

#[test]
fn intact_files_that_lead_to_another_state_are_found() {
    let (archive, _) = archive(&directory(&SimDisk::new(1)), &[(2, 3)]);
    record(&archive, Point::Revision(Revision::new(7)));
    let (proven, errors) = archive.replay_all::<Store>(&archive.catalog().unwrap());
    assert!(proven.is_empty() && errors[0].message().contains("differs from the state"));

    let foreign = CommittedEntry {
        batch: entry(9).batch,
        ..entry(3)
    };
    linked(&archive, (3, Some(Link::to(&foreign))), 4);
    let verified = archive.verify().unwrap();
    let series = &verified.catalog.series()[0];
    for error in [
        verified.damaged[0].to_string(),
        revision_at(&archive, Point::End).unwrap_err().to_string(),
        archive
            .read_back(&verified.catalog, series, &series.bases[0])
            .unwrap_err()
            .to_string(),
        archive.merge(WRITER, series, &mut BTreeSet::new()).unwrap()[0].to_string(),
    ] {
        assert!(error.contains("does not follow the part before it"), "{error}");
    }
}

#[test]
fn no_limit_removes_files_of_another_history() {
    let (disk, store) = (SimDisk::new(1), store(5));
    let (archive, _) = archive(&directory(&disk), &[(2, 3), (3, 4)]);
    let copy = SeriesId { history: 2, ..SERIES };
    archive
        .write_base::<Store>(copy, &header(&store, 9_000), &store.view())
        .unwrap();
    archive
        .expire(&archive.catalog().unwrap(), Timestamp::new(99_000))
        .unwrap();
    archive.trim(2, 0).unwrap();
    assert_eq!(disk.paths().len(), 4);
}
