//! A node finds and repairs damage of its archive, and keeps the archive within its space.

use super::*;

fn restored(machine: &Machine) -> Option<Revision> {
    let backups = BackupRepository::directory(Path::new(DIRECTORY), machine.backup_disk());
    let archive = Archive::all(&backups).ok()?.pop()?;
    let replay = Replay::<Store>::to(&archive, &archive.catalog().ok()?, Point::End, u64::MAX).ok()?;
    Some(replay.view().revision())
}

fn proven(past: &Past) -> Option<Revision> {
    past.proven().map(|(revision, _)| revision)
}

/// Writes 64 KiB that cannot be compressed.
async fn write_noise(db: &Concord, random: &mut Random) -> Revision {
    let noise: Vec<u8> = (0..8_192).flat_map(|_| random.bits().to_le_bytes()).collect();
    db.put("k", noise).await.expect("the log has space");
    db.compact(now(db).revision()).await.expect("the log has space");
    now(db).revision()
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_reports_and_repairs_damaged_and_lost_files() {
    for (ending, is_lost) in [
        (".backup", false),
        (".changes", false),
        (".backup", true),
        (".changes", true),
        ("", true),
    ] {
        let machine = Machine::new();
        let (db, past) = machine.open().await;
        let last = Some(write(&db, "value", 5, SECOND).await);
        sleep(SECOND * 70).await;
        assert_eq!((proven(&past), past.warning()), (last, None));
        let disk = &machine.bucket.disk;
        for path in disk
            .paths()
            .iter()
            .filter(|path| path.to_string_lossy().ends_with(ending))
        {
            assert!(if is_lost {
                disk.lose(path)
            } else {
                disk.flip(path, 60, 1)
            });
        }
        assert_ne!(restored(&machine), last);
        for _ in 0..200 {
            sleep(SECOND / 2).await;
            assert!(
                past.gaps() == 0 || proven(&past).is_none() || restored(&machine) == last,
                "{ending}"
            );
        }
        assert!(past.gaps() > 0 && past.warning().is_some(), "{ending} {is_lost}");
        assert_eq!(
            (proven(&past), restored(&machine)),
            (last, last),
            "{ending} {is_lost}"
        );
        db.shutdown().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_archive_stays_within_its_limit() {
    let (mut random, machine) = (
        Random::new(1),
        Machine {
            bytes_max: Some(1 << 20),
            ..Machine::new()
        },
    );
    let ((db, past), disk) = (machine.open().await, &machine.bucket.disk);
    let stored = || {
        disk.paths()
            .iter()
            .filter_map(|path| disk.contents(path))
            .map(|bytes| bytes.len())
            .sum::<usize>()
    };
    for _ in 0..40 {
        write_noise(&db, &mut random).await;
        sleep(SECOND).await;
        assert!(stored() <= 1 << 20, "{:#?}", disk.paths());
    }
    assert_eq!(past.warning(), None);
    // One part can exceed the limit, until a base replaces it.
    for _ in 0..20 {
        write_noise(&db, &mut random).await;
    }
    let last = write(&db, "small", 5, SECOND * 2).await;
    assert!(
        stored() <= 1 << 20 && restored(&machine) == Some(last),
        "{:#?}",
        disk.paths()
    );
}

#[tokio::test(start_paused = true)]
async fn the_archive_leaves_the_log_its_space() {
    let (mut random, mut machine) = (Random::new(1), Machine::new());
    (machine.bucket.disk, machine.is_inside) = (machine.disk.clone(), true);
    // The archive leaves 8 MiB for its last part.
    machine.disk.set_capacity(Some(14 << 20));
    let (db, past) = machine.open().await;
    for _ in 0..100 {
        write_noise(&db, &mut random).await;
        sleep(SECOND).await;
        assert!(machine.disk.free_bytes(Path::new("/data")) > Some(8 << 20));
    }
    sleep(SECOND * 100).await;
    assert_eq!((proven(&past), past.warning()), (Some(now(&db).revision()), None));

    machine.disk.set_capacity(Some(8 << 20));
    let last = write(&db, "small", 3, SECOND).await;
    assert!(past.warning().unwrap().contains("reserved for the log"));
    machine.disk.set_capacity(None);
    sleep(SECOND * 100).await;
    assert_eq!((proven(&past), past.warning()), (Some(last), None));
}
