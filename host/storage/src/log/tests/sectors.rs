//! Groups in sectors of their own, and logs of format 1, which lack that padding.

use super::*;
use crate::files::SECTOR;
use crate::log::format::{BODY_START, GroupView};

/// Writes `bodies` in groups of their own, and then turns all segments into format 1.
fn log_of_format_1(config: &StorageConfig, bodies: &[Vec<u8>]) -> FaultyFiles {
    let files = disk();
    let log = try_open_with(&files, config).unwrap();
    log.append_groups(bodies);
    log.await_spare();
    drop(log);
    for name in files.list(LOG_DIR).unwrap().iter().map(|name| path(name)) {
        let padded = files.bytes(&name);
        let Some(mut header) = SegmentHeader::decode(&padded) else {
            continue;
        };
        let (mut at, mut packed) = (BODY_START as usize, vec![0; BODY_START as usize]);
        while let Some(group) = GroupView::read(&header, &padded[at..]) {
            packed.extend_from_slice(&padded[at..at + group.len()]);
            at = header.next_group(at + group.len());
        }
        header.is_aligned = false;
        packed[..header.encode().len()].copy_from_slice(&header.encode());
        packed.resize(padded.len(), 0);
        files.set_bytes(&name, &packed);
    }
    files
}

#[test]
fn a_lone_record_takes_one_sector() {
    let files = disk();
    let log = open(&files);
    let bodies = [body(10, 1), body(SECTOR - 72, 2), body(SECTOR - 71, 3), body(9, 4)];
    let starts = log.append_groups(&bodies).into_iter();
    let starts: Vec<_> = starts.map(|at| at.offset as usize - GROUP_HEADER_LEN).collect();
    assert_eq!(starts, [SECTOR, 2 * SECTOR, SECTOR, 3 * SECTOR]);
    drop(log);
    let again = open(&files);
    assert_eq!(again.bodies(), bodies);
    again.log.seal();
    again.free_sealed();
    assert_eq!((again.log.live_bytes(), again.log.pending_bytes()), (0, 0));
}

#[test]
fn a_log_of_format_1_is_read_and_continues_in_format_2() {
    let mut bodies = vec![body(10, 1), body(10, 2)];
    let files = log_of_format_1(&config(), &bodies);
    let log = open(&files);
    let magic = |position: &Position| files.bytes(&log.file_of(position))[..8].to_vec();
    assert_eq!(log.bodies(), bodies);
    assert_eq!(magic(&log.found[1].0), b"GRANLOG1");
    for seed in 3..13 {
        bodies.push(body(10, seed));
        assert_eq!(magic(&log.append_groups(&[body(10, seed)])[0]), b"GRANLOG2");
    }
    drop(log);
    assert_eq!(open(&files).bodies(), bodies);
}

#[test]
fn groups_of_format_1_are_found_wherever_a_read_of_the_segment_ends() {
    let config = StorageConfig {
        segment_bytes: 3 * scan::STRETCH as u32,
        ..config()
    };
    // The second group begins before the end of the first read, across it, and behind it.
    for first_len in (scan::STRETCH - 200..scan::STRETCH).step_by(8) {
        let bodies = [body(first_len, 1), body(40, 2)];
        let log = try_open_with(&log_of_format_1(&config, &bodies), &config).unwrap();
        assert!(log.bodies() == bodies, "{first_len}");
    }
}

/// The power fails at each step of freeing the last segment and of writing to the next.
#[test]
fn numbering_survives_noise_in_a_rewritten_header() {
    for (seed, is_format_1) in (0..240).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (mut files, mut noise, bodies) = (disk(), Noise::new(seed), [body(10, 1), body(10, 2)]);
        if is_format_1 {
            files = log_of_format_1(&config(), &bodies);
        } else {
            let log = open(&files);
            log.append_groups(&bodies);
            log.await_spare();
        }
        let files = files.after_power_cut(&mut noise, Power::failing_after(seed as i64 / 4));
        files.set_faults(Faults {
            garbles: true,
            ..Faults::default()
        });
        if let Ok(log) = CommitLog::open(Arc::new(files.clone()), &config(), Arc::new(|_| ()), &mut |_| Ok(())) {
            log.seal();
            if log.free(log.sealed()[0].0).is_ok() {
                log.append(b"next", &Commit::hash(b"next"));
                log.drain();
            }
        }
        let again = open(&files.after_power_cut(&mut noise, Power::steady()));
        assert!(again.log.durable() >= Lsn(2), "seed {seed}, format 1: {is_format_1}");
    }
}
