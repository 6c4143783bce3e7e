use orch_wal::testing::FaultDisk;
use orch_wal::{Error, LogDisk};

use crate::{append, contents, open, payload};

/// A log of several segments, each record in a batch of its own.
fn log_on_disk() -> (FaultDisk, Vec<String>) {
    let disk = FaultDisk::new(9);
    let (log, _) = open(&disk).unwrap();
    for index in 0..60 {
        append(&log, vec![(index, payload(index, 1, 400))]).unwrap();
    }
    log.close();
    let mut segments: Vec<_> = disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg")).collect();
    segments.sort();
    assert!(segments.len() >= 3);
    (disk, segments)
}

fn end_of_batches(disk: &FaultDisk, name: &str) -> u64 {
    let bytes = disk.content(name).unwrap();
    let mark = 40;
    (bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1).next_multiple_of(8) - mark
}

#[test]
fn a_flipped_bit_in_any_segment_is_an_error_that_names_it() {
    let (disk, segments) = log_on_disk();
    for name in [&segments[0], &segments[segments.len() / 2], &segments[segments.len() - 1]] {
        let end = end_of_batches(&disk, name);
        for byte in (0..end).step_by(37).chain([end - 60]) {
            let copy = disk.restart();
            copy.flip_bit(name, byte, u32::try_from(byte % 8).unwrap());
            match open(&copy) {
                Err(error @ Error::Damaged { .. }) => {
                    let text = error.to_string();
                    assert!(text.contains(name.as_str()), "flip in {name} at {byte}: {text}");
                }
                Err(other) => panic!("flip in {name} at {byte}: {other}"),
                // The flipped bit is in the padding of the header block or of a record.
                Ok((log, _)) => assert_eq!(contents(&log).len(), 60, "flip in {name} at {byte} went unnoticed"),
            }
        }
    }
}

#[test]
fn damage_after_opening_only_fails_reads_of_that_record() {
    let (disk, segments) = log_on_disk();
    let (log, _) = open(&disk).unwrap();
    disk.flip_bit(&segments[0], 512 + 40 + 100, 1);
    let error = log.read(0..1, None).unwrap_err();
    assert!(matches!(&error, Error::Damaged { offset: 552, .. }), "{error}");
    assert_eq!(log.read(5..6, None).unwrap().len(), 1);
}

#[test]
fn a_missing_file_is_an_error_that_names_it() {
    let (disk, segments) = log_on_disk();
    for name in [&segments[1], "vote", "meta"] {
        let copy = disk.restart();
        copy.remove(name).unwrap();
        let error = open(&copy).unwrap_err();
        assert!(matches!(&error, Error::Missing { path } if path.ends_with(name)), "{error}");
    }
    let copy = disk.restart();
    copy.remove(&segments[0]).unwrap();
    let error = open(&copy).unwrap_err().to_string();
    assert!(error.contains("records 0 to"), "{error}");
}

#[test]
fn files_of_a_newer_version_are_refused_by_name() {
    for name in ["log-000000000001.seg", "vote"] {
        let (disk, _) = log_on_disk();
        let (log, _) = open(&disk).unwrap();
        crate::wait(|done| log.set_vote(b"x".to_vec(), done)).unwrap();
        log.close();
        let mut content = disk.content(name).unwrap();
        content[5..8].fill(2);
        disk.put(name, content);
        let error = open(&disk).unwrap_err();
        assert!(matches!(&error, Error::Newer { found: 2, .. }), "{error}");
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn a_segment_of_another_log_is_refused() {
    let (disk, segments) = log_on_disk();
    let (other, _) = log_on_disk();
    disk.put(&segments[1], other.content(&segments[1]).unwrap());
    let error = open(&disk).unwrap_err().to_string();
    assert!(error.contains("belongs to another log"), "{error}");
}

#[test]
fn a_log_without_its_newest_segment_is_an_error_that_names_it() {
    let (disk, segments) = log_on_disk();
    let newest = segments.last().unwrap();
    let removed = disk.restart();
    removed.remove(newest).unwrap();
    let emptied = disk.restart();
    emptied.put(newest, Vec::new());
    for copy in [removed, emptied] {
        // The second attempt has the same result, because the first one changed nothing.
        for _ in 0..2 {
            let error = open(&copy).unwrap_err();
            assert!(matches!(&error, Error::Missing { .. } | Error::Damaged { .. }), "{error}");
            assert!(error.to_string().contains(newest.as_str()), "{error}");
        }
    }
}

/// A log of an earlier version, without the file `newest`.
fn log_of_earlier_version() -> FaultDisk {
    let disk = FaultDisk::new(3);
    let (log, _) = open(&disk).unwrap();
    crate::wait(|done| log.set_vote(b"term 1".to_vec(), done)).unwrap();
    append(&log, vec![(0, payload(0, 1, 400))]).unwrap();
    log.close();
    disk.remove("newest").unwrap();
    disk
}

#[test]
fn the_loss_of_the_only_segment_is_an_error_in_logs_of_earlier_versions_too() {
    let disk = log_of_earlier_version();
    assert_eq!(contents(&open(&disk.restart()).unwrap().0).len(), 1);
    let removed = disk.restart();
    removed.remove("log-000000000001.seg").unwrap();
    let error = open(&removed).unwrap_err().to_string();
    assert!(error.contains("log-*.seg is missing"), "{error}");
    disk.put("log-000000000001.seg", Vec::new());
    let error = open(&disk).unwrap_err().to_string();
    assert!(error.contains("log-000000000001.seg is damaged"), "{error}");
}

#[test]
fn an_emptied_slot_file_is_an_error() {
    let disk = log_of_earlier_version();
    for name in ["vote", "meta"] {
        let copy = disk.restart();
        copy.put(name, Vec::new());
        for _ in 0..2 {
            let error = open(&copy).unwrap_err().to_string();
            assert!(error.contains(&format!("{name} is damaged")), "{error}");
        }
    }
}

#[test]
fn the_loss_of_synced_records_is_an_error() {
    let (disk, segments) = log_on_disk();
    let newest = segments.last().unwrap();
    let whole = disk.content(newest).unwrap();
    let middle = usize::try_from(end_of_batches(&disk, newest)).unwrap() * 2 / 3;
    let cut = whole[..middle].to_vec();
    let mut zeroed = whole.clone();
    zeroed[middle..].fill(0);
    for content in [cut, zeroed] {
        disk.put(newest, content);
        for _ in 0..2 {
            let error = open(&disk).unwrap_err().to_string();
            assert!(error.contains(newest.as_str()) && error.contains("more were stored"), "{error}");
        }
    }
    disk.put(newest, whole);
    assert_eq!(contents(&open(&disk).unwrap().0).len(), 60);
}
