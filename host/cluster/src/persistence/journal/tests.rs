//! The journal after restarts, torn writes, damage and rewrites.

use std::sync::{Arc, Mutex};

use super::*;

/// A journal, the records that were in it, and the marks that become durable.
type Reopened = (Journal, Vec<Vec<u8>>, Arc<Mutex<Vec<u64>>>);

fn open(dir: &Path) -> Result<Reopened, StorageError> {
    let (mut seen, told) = (Vec::new(), Arc::new(Mutex::new(Vec::new())));
    let durable = told.clone();
    let journal = Journal::open(
        dir,
        &mut |record| {
            seen.push(record.to_vec());
            Ok(())
        },
        move |marks| durable.lock().unwrap().extend_from_slice(marks),
        |why| panic!("{why}"),
    )?;
    Ok((journal, seen, told))
}

fn written(dir: &Path) -> Vec<Vec<u8>> {
    open(dir).unwrap().1
}

#[test]
fn records_are_there_at_the_next_start_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let (mut journal, seen, told) = open(dir.path()).unwrap();
    assert!(seen.is_empty());
    (1..=3).for_each(|mark| journal.append(mark, &[mark as u8; 5]));
    drop(journal);
    assert_eq!(*told.lock().unwrap(), [1, 2, 3]);
    assert_eq!(written(dir.path()), [[1; 5], [2; 5], [3; 5]]);
}

/// A file of two groups, of which the second has two records and lacks its padding.
fn two_groups(dir: &Path) -> (PathBuf, Vec<u8>) {
    drop(open(dir).unwrap());
    let path = dir.join(NAME);
    let groups = [
        group(&[b"first".to_vec()]),
        group(&[b"second".to_vec(), b"third".to_vec()]),
    ];
    let [first, second] = groups;
    let whole = [pad(FIRST_LINE.to_vec()), pad(first), second].concat();
    std::fs::write(&path, &whole).unwrap();
    (path, whole)
}

#[test]
fn a_torn_tail_is_cut_wherever_it_is_torn() {
    let dir = tempfile::tempdir().unwrap();
    let (path, whole) = two_groups(dir.path());
    let first = 2 * SECTOR;
    for at in first..whole.len() {
        std::fs::write(&path, &whole[..at]).unwrap();
        assert_eq!(written(dir.path()), [b"first"], "cut at {at}");
        assert_eq!(std::fs::read(&path).unwrap().len(), first);
    }
}

/// A disk keeps any part of the bytes that weren't synced, also the end without the beginning.
#[test]
fn a_group_that_was_written_in_part_is_cut_whichever_part_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let (path, whole) = two_groups(dir.path());
    let first = 2 * SECTOR;
    for at in first..whole.len() - 1 {
        let mut torn = whole.clone();
        torn[first..=at].fill(0);
        std::fs::write(&path, &torn).unwrap();
        assert_eq!(written(dir.path()), [b"first"], "zeros up to {at}");
        assert_eq!(std::fs::read(&path).unwrap().len(), first);
    }
}

#[test]
fn damage_before_a_sound_group_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (path, whole) = two_groups(dir.path());
    for at in [0, SECTOR, SECTOR + 6, SECTOR + HEADER + 2] {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let error = open(dir.path()).err().expect("a damaged journal").to_string();
        assert!(error.contains("wipe its data directory"), "{error}");
    }
}

#[test]
fn a_newer_format_or_record_is_refused_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, path) = (dir.path(), dir.path().join(NAME));
    let unknown_record = [FIRST_LINE.to_vec(), group(&[vec![127]]), b"torn tail".to_vec()];
    let unknown_record = unknown_record.map(pad).concat();
    for bytes in [
        &b"granary cluster journal 4\n\xff"[..],
        b"granary cluster journal 10\n",
        &unknown_record,
    ] {
        std::fs::write(&path, bytes).unwrap();
        let opened = Journal::open(dir, &mut |record| decode(dir, record).map(drop), |_| (), |_| ());
        for error in [check_format(dir).err(), opened.err()] {
            assert!(matches!(error, Some(StorageError::NewerRelease(_))), "{error:?}");
        }
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
    }
}

#[test]
fn an_invalid_version_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    for line in [
        "granary cluster journal 0\n",
        "granary cluster journal r\n",
        "granary cluster jovrnal 3\n",
    ] {
        std::fs::write(dir.path().join(NAME), line).unwrap();
        check_format(dir.path()).unwrap();
        assert!(matches!(open(dir.path()), Err(StorageError::Corrupt(_))), "{line}");
    }
}

#[test]
fn files_of_formats_1_and_2_are_converted_without_their_torn_tails() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(NAME);
    let records = [
        b"first".to_vec(),
        b"second".to_vec(),
        b"third".to_vec(),
        b"new".to_vec(),
    ];
    let framed = |record: &Vec<u8>| [&(record.len() as u32).to_le_bytes(), &sum(record)[..], record].concat();
    for (line, body) in [
        (
            "granary cluster journal 1\n",
            records[..3].iter().flat_map(framed).collect(),
        ),
        (
            "granary cluster journal 2\n",
            [group(&records[..1]), group(&records[1..3])].concat(),
        ),
    ] {
        let mut bytes = [line.as_bytes(), &body, b"torn tail"].concat();
        std::fs::write(&path, &bytes).unwrap();
        let (mut journal, seen, _) = open(dir.path()).unwrap();
        assert_eq!(seen, records[..3], "{line}");
        journal.append(1, &records[3]);
        drop(journal);
        assert!(std::fs::read(&path).unwrap().starts_with(FIRST_LINE));
        assert_eq!(written(dir.path()), records, "{line}");

        bytes[line.len() + HEADER] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert!(matches!(open(dir.path()), Err(StorageError::Corrupt(_))), "{line}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes);

        std::fs::write(&path, line.trim_end()).unwrap();
        assert!(written(dir.path()).is_empty(), "{line}");
    }
}

#[test]
fn what_waits_for_the_disk_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut journal, ..) = open(dir.path()).unwrap();
    journal.append(1, &[7; 1000]);
    journal.rewrite([b"all".to_vec()].into_iter());
    let waiting = journal.waiting.clone();
    drop(journal);
    assert_eq!(waiting.load(Ordering::Relaxed), 0);
}

#[test]
fn a_rewrite_of_several_groups_is_read_whole() {
    let dir = tempfile::tempdir().unwrap();
    let records: Vec<Vec<u8>> = (0..10).map(|nth| vec![nth; REWRITTEN_GROUP / 3]).collect();
    open(dir.path()).unwrap().0.rewrite(records.clone().into_iter());
    assert_eq!(written(dir.path()), records);
    assert!(!is_damaged(dir.path()));
}

#[test]
fn what_is_written_anew_stands_for_all_before() {
    let dir = tempfile::tempdir().unwrap();
    let (mut journal, ..) = open(dir.path()).unwrap();
    (1..=3).for_each(|mark| journal.append(mark, b"old"));
    journal.rewrite([b"all".to_vec()].into_iter());
    journal.append(4, b"new");
    drop(journal);
    assert_eq!(written(dir.path()), [b"all".to_vec(), b"new".to_vec()]);
}

/// Each round appends a group, and then loses power with noise in any of the sectors of one more.
#[test]
fn noise_in_the_sectors_being_written_loses_no_durable_record() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), granary_core::rng::Rng::new(1));
    let (dir, path, mut durable) = (dir.path(), dir.path().join(NAME), vec![b"first".to_vec()]);
    open(dir).unwrap().0.append(1, &durable[0]);
    for round in 0..40 {
        let record = vec![round; 1 + rng.draw() as usize % (2 * SECTOR)];
        open(dir).unwrap().0.append(1, &record);
        durable.push(record);
        let synced = std::fs::read(&path).unwrap().len();
        open(dir).unwrap().0.append(2, &[0xff; 2 * SECTOR]);
        let mut bytes = std::fs::read(&path).unwrap();
        let mut sectors = bytes.chunks_mut(SECTOR).skip(synced / SECTOR);
        sectors
            .nth(usize::from(round) % 3)
            .unwrap()
            .fill_with(|| rng.draw() as u8);
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(written(dir), durable, "round {round}");
    }
    assert!(!is_damaged(dir));
}

#[test]
fn a_record_whose_sync_fails_is_not_reported_as_durable() {
    // Linux accepts writes to this device, and refuses to sync it.
    let file = File::options().write(true).open("/dev/null").unwrap();
    let (orders, ordered) = mpsc::channel();
    let record = vec![1, 2, 3];
    assert!(orders.send(Order::Write { mark: 1, record }).is_ok());
    drop(orders);
    let durable = |marks: &[u64], _| panic!("{marks:?} are reported without a sync");
    let dir = Path::new("unused");
    let result = write(dir, file, &ordered, &Written::default(), &durable);
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
