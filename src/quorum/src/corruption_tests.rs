//! Opening the quorum's directory returns an error or a state, and never panics, whatever bytes its
//! files have.

use std::collections::BTreeMap;
use std::fs;
use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use openraft::RaftSnapshotBuilder;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_metadata::{ClusterImage, MetadataRecord, encode_image};
use tokio::sync::watch;

use crate::recovery::{Recovered, open_files, recover};
use crate::state_machine::{SNAPSHOT, write_snapshot};
use crate::storage_file::frame;
use crate::tests::{open, snapshot_and_purge, write};
use crate::types::{LogId, SnapshotMeta};

const RUNS: u64 = 2000;

/// Opens every file as a start does.
fn recovered(directory: &Path) -> std::io::Result<Recovered> {
    recover(directory, watch::Sender::new(Arc::default()))
}

/// The same without the flushes.
fn accepted(directory: &Path) -> bool {
    open_files(directory, watch::Sender::new(Arc::default())).is_ok()
}

#[tokio::test]
async fn no_bytes_in_the_quorums_directory_panic() {
    let directory = tempfile::tempdir().unwrap();
    let original = directory.path().join("original");
    let quorum = open(&original).await.unwrap();
    for i in 0..20 {
        write(&quorum, &format!("k{i}")).await;
    }
    quorum.shutdown().await;
    drop(quorum);
    let names: Vec<String> = fs::read_dir(&original)
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().into_string().ok())
        .collect();
    assert!(names.len() > 2 && accepted(&original), "{names:?}");
    let (mut taken, mut refused) = (0, 0);
    for seed in 1..=RUNS {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |limit: usize| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 11) as usize % limit.max(1)
        };
        let place = directory.path().join("corrupt");
        fs::create_dir_all(&place).unwrap();
        for name in &names {
            fs::copy(original.join(name), place.join(name)).unwrap();
        }
        let victim = place.join(&names[below(names.len())]);
        let mut bytes = fs::read(&victim).unwrap();
        let at = below(bytes.len() + 1);
        match below(4) {
            0 => bytes.truncate(at),
            1 => bytes.iter_mut().skip(at).take(8).for_each(|b| *b = 0xff),
            2 => bytes.extend((0..below(40)).map(|i| (i * 37) as u8)),
            _ => {
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << below(8);
                }
            }
        }
        fs::write(&victim, bytes).unwrap();
        if accepted(&place) {
            taken += 1;
        } else {
            refused += 1;
        }
        fs::remove_dir_all(&place).unwrap();
    }
    assert!(
        taken > 50 && refused > 50,
        "{taken} taken, {refused} refused"
    );
}

#[tokio::test]
async fn a_corrupt_entry_with_others_behind_it_is_not_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let quorum = open(directory.path()).await.unwrap();
    for i in 0..20 {
        write(&quorum, &format!("k{i}")).await;
    }
    quorum.shutdown().await;
    drop(quorum);
    let path = directory.path().join("log");
    let whole = fs::read(&path).unwrap();
    for at in (0..whole.len() / 2).step_by(7) {
        let mut bytes = whole.clone();
        bytes[at] ^= 4;
        fs::write(&path, &bytes).unwrap();
        let refused = recovered(directory.path()).err().unwrap().to_string();
        assert!(refused.contains("is corrupt"), "{refused}");
        assert_eq!(fs::read(&path).unwrap(), bytes, "byte {at}");
    }
    for tail in [vec![0; 700], vec![0x55; 700]] {
        fs::write(&path, [whole.clone(), tail].concat()).unwrap();
        recovered(directory.path()).unwrap();
        assert_eq!(fs::read(&path).unwrap(), whole);
    }
}

/// The reason why a start fails; the directory stays as it was.
async fn refused(directory: &Path) -> String {
    let files = || {
        let entries = fs::read_dir(directory).unwrap();
        let files = entries.map(|e| e.unwrap().path());
        let contents = files.map(|path| (path.clone(), fs::read(path).unwrap()));
        contents.collect::<BTreeMap<_, _>>()
    };
    let before = files();
    let Err(error) = open(directory).await else {
        panic!("the start is not refused");
    };
    let mut after = files();
    after.retain(|path, _| before.contains_key(path));
    assert_eq!(after, before);
    error.to_string()
}

#[tokio::test]
async fn metadata_of_a_newer_release_stop_the_start_and_stay_as_they_are() {
    let directory = tempfile::tempdir().unwrap();
    let mut image = ClusterImage::default();
    image.apply(MetadataRecord::FeatureLevel {
        name: STRANDLINE_VERSION.into(),
        level: 99,
    });
    let path = directory.path().join(SNAPSHOT);
    write_snapshot(&path, &SnapshotMeta::default(), &encode_image(&image)).unwrap();
    let reason = refused(directory.path()).await;
    let both =
        reason.contains("strandline.version is 99") && reason.contains("this release supports 1-");
    assert!(both, "{reason}");
}

#[tokio::test]
async fn files_of_another_format_are_refused_by_name_and_stay_as_they_are() {
    for name in ["log", "vote", SNAPSHOT] {
        let directory = tempfile::tempdir().unwrap();
        let quorum = open(directory.path()).await.unwrap();
        write(&quorum, "k").await;
        quorum.shutdown().await;
        drop(quorum);
        // The first byte of a log from before the first release: nothing was purged.
        let old = [frame(&[0]), frame(b"whatever")].concat();
        fs::write(directory.path().join(name), old).unwrap();
        let reason = refused(directory.path()).await;
        let told = reason.contains("is of another format") && reason.contains(name);
        assert!(told, "{reason}");
    }
}

/// A directory with a vote, a snapshot, and a log that is purged up to the snapshot.
async fn used_directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let quorum = open(directory.path()).await.unwrap();
    write(&quorum, "before").await;
    snapshot_and_purge(&quorum).await;
    write(&quorum, "after").await;
    quorum.shutdown().await;
    directory
}

#[tokio::test]
async fn a_member_that_has_lost_one_of_its_files_does_not_start() {
    let directory = used_directory().await;
    for name in ["log", "vote", SNAPSHOT] {
        let path = directory.path().join(name);
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let reason = refused(directory.path()).await;
        assert!(reason.contains(&format!("{name} is missing")), "{reason}");
        assert!(!path.exists());
        fs::write(&path, bytes).unwrap();
    }
    assert!(accepted(directory.path()));
}

#[tokio::test]
async fn a_member_that_has_lost_its_whole_history_gets_another_id() {
    let directory = used_directory().await;
    let id = || recovered(directory.path()).unwrap().id;
    let before = id();
    assert_eq!(id(), before);
    for name in ["log", "vote", SNAPSHOT] {
        fs::remove_file(directory.path().join(name)).unwrap();
    }
    assert_ne!(id(), before);
}

/// After a failed flush the pages are clean, and only a new write brings them to the disk.
#[tokio::test]
async fn a_start_writes_the_log_again_and_changes_no_byte() {
    let directory = used_directory().await;
    let path = directory.path().join("log");
    let before = fs::read(&path).unwrap();
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    recovered(directory.path()).unwrap();
    assert!(file.metadata().unwrap().modified().unwrap() > SystemTime::UNIX_EPOCH);
    assert_eq!(fs::read(&path).unwrap(), before);
}

#[tokio::test]
async fn the_log_is_purged_only_behind_a_snapshot_that_is_on_disk() {
    let directory = used_directory().await;
    let Recovered {
        mut log,
        mut machine,
        ..
    } = recovered(directory.path()).unwrap();
    let before = log.purged();
    let last = LogId::new(before.unwrap().leader_id, 100);
    let early = tokio::time::timeout(Duration::from_millis(50), log.purge(last)).await;
    assert!(early.is_err() && log.purged() == before);

    let meta = SnapshotMeta {
        last_log_id: Some(last),
        ..SnapshotMeta::default()
    };
    let image = Box::new(Cursor::new(encode_image(&ClusterImage::default())));
    let mut older = machine.get_snapshot_builder().await;
    let (purged, installed) = tokio::join!(log.purge(last), machine.install_snapshot(&meta, image));
    purged.and(installed).unwrap();
    older.build_snapshot().await.unwrap();
    let reopened = recovered(directory.path()).unwrap();
    assert_eq!(reopened.machine.last_applied(), Some(last));

    let beyond = LogId::new(last.leader_id, 200);
    let garbage = Box::new(Cursor::new(vec![0xff]));
    let (purged, installed) =
        tokio::join!(log.purge(beyond), machine.install_snapshot(&meta, garbage));
    assert!(purged.is_err() && installed.is_err());
    assert_eq!(log.purged(), Some(last));
}
