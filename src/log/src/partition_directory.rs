//! The directories of partitions in a log directory: their names, which topic each belongs to, and the renames that take
//! one out of use.
//!
//! Crash consistency: a directory is created with its `partition.metadata` before any record is in it, and leaves its name
//! by one rename. A name that ends in `-delete` is removed at the next start; one that ends in `-stray` is kept for a time.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use strandline_types::{
    TimestampMs, TopicId, TopicIdPartition, TopicPartition, base64_id, parse_base64_id,
};
use uuid::Uuid;

use crate::compaction::{CLEANED, SWAP};
use crate::epoch_checkpoint::EPOCH_FILE;
use crate::first_segment::is_marker;
use crate::log_dir::LogDir;
use crate::log_start::LOG_START;
use crate::producer_state::EXPIRED_MARKER;
use crate::recycling::{is_recycling_marker, remove_old_bytes};
use crate::relocation::REPLACES_ANOTHER;
use crate::segment::EXTENSIONS;
use crate::transaction_checksums::CHECKPOINT;

pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The key of the line in `partition.metadata` that names the assignment. Kafka reads only the two lines before it.
const ASSIGNMENT_EPOCH: &str = "assignment_epoch";
/// A directory of a deleted topic, waiting to be removed.
const DELETED_SUFFIX: &str = "-delete";
/// A directory that no metadata knows; its name says since when (ms since 1970), until it is removed.
const STRAY_SUFFIX: &str = "-stray";
/// A replica on its way from another log directory.
const FUTURE_SUFFIX: &str = "-future";
const MAX_NAME_BYTES: usize = 255;
/// The suffixes of a file that is being written, swapped in or removed.
const TRANSIENT_SUFFIXES: [&str; 4] = ["tmp", CLEANED, SWAP, "deleted"];

/// A partition's directory as found at start.
#[derive(Clone, Debug)]
pub struct PartitionDirectory {
    pub topic_partition: TopicPartition,
    /// Why it is not known, where `partition.metadata` is missing or cannot be read.
    pub topic_id: Result<TopicId, String>,
    pub path: PathBuf,
    /// Another directory of the same partition, in another log directory, is the older one.
    pub replaces_another: bool,
    /// The directory is not complete: a move to it has begun and has not ended.
    pub is_future: bool,
    /// Records were appended to the log in this directory, or may have been.
    pub has_records: bool,
}

impl PartitionDirectory {
    /// The assignment epoch that the directory was created for, if its `partition.metadata` has one. Reads the file.
    pub fn assignment_epoch(&self) -> Option<i32> {
        let text = fs::read_to_string(self.path.join(PARTITION_METADATA)).ok()?;
        value_of(&text, ASSIGNMENT_EPOCH)?.parse().ok()
    }
}

/// Directories of one log directory.
#[derive(Clone, Debug, Default)]
pub struct PartitionDirectories {
    pub partitions: Vec<PartitionDirectory>,
    /// Directories of deleted topics that the last process did not remove.
    pub deleted: Vec<PathBuf>,
}

impl LogDir {
    /// An empty file in a log whose topic's deletion is committed.
    #[doc(hidden)]
    pub const TOPIC_DELETED: &str = "topic-deleted";

    /// Java begins a properties file with a comment, and Strandline writes none.
    #[doc(hidden)]
    pub fn is_formatted_by_kafka(path: &Path) -> bool {
        let file = path.join(crate::log_dir::META_PROPERTIES);
        fs::read(file).is_ok_and(|bytes| bytes.starts_with(b"#"))
    }

    /// Whether Apache Kafka has created a partition's directory. Kafka's `partition.metadata` ends
    /// with the topic id, and every release of Strandline adds a newline.
    #[doc(hidden)]
    pub fn is_kafka_partition(path: &Path) -> bool {
        const ID_CHARACTERS: usize = 22;
        let name = path.file_name().and_then(|name| name.to_str());
        let index = name.and_then(|name| name.rsplit_once('-')?.1.parse::<u32>().ok());
        index.is_some()
            && fs::read_to_string(path.join(PARTITION_METADATA)).is_ok_and(|text| {
                text.strip_prefix("version: 0\ntopic_id: ")
                    .is_some_and(|id| id.len() == ID_CHARACTERS && !id.contains('\n'))
            })
    }

    pub fn partition_path(&self, tp: &TopicPartition) -> PathBuf {
        self.path.join(format!("{}-{}", tp.topic, tp.partition))
    }

    /// Where a replica that comes from another log directory is built.
    pub fn future_path(&self, tp: &TopicPartition) -> PathBuf {
        self.path
            .join(format!("{}-{}.0{FUTURE_SUFFIX}", tp.topic, tp.partition))
    }

    /// Creates a partition's directory with its `partition.metadata`; an error if the name is taken. Durable after
    /// [`LogDir::sync`], so that many can be created for the price of one flush. A replica that a reassignment adds
    /// has an assignment epoch.
    pub fn create_replica(
        &self,
        tp: &TopicPartition,
        id: TopicId,
        assignment_epoch: Option<i32>,
    ) -> io::Result<PathBuf> {
        let path = self.partition_path(tp);
        fs::create_dir(&path).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists if is_foreign(&path) => io::Error::new(
                error.kind(),
                "no broker wrote this directory; move it out of the log directory",
            ),
            _ => error,
        })?;
        let assignment = assignment_epoch.map(|epoch| format!("{ASSIGNMENT_EPOCH}: {epoch}\n"));
        let assignment = assignment.unwrap_or_default();
        let text = format!("version: 0\ntopic_id: {}\n{assignment}", base64_id(id.0));
        fs::write(path.join(PARTITION_METADATA), text).inspect_err(|_| {
            // No replica would own the directory, and the next topic of this name could not have one. Neither call needs a descriptor.
            let _ = fs::remove_file(path.join(PARTITION_METADATA));
            let _ = fs::remove_dir(&path);
        })?;
        Ok(path)
    }

    /// All directories of partitions.
    pub fn partitions(&self) -> io::Result<PartitionDirectories> {
        let mut found = PartitionDirectories::default();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or("");
            if name.ends_with(STRAY_SUFFIX) || !path.is_dir() {
                continue;
            }
            let is_candidate = name.ends_with(DELETED_SUFFIX) || parse_name(name).is_some();
            if is_candidate && is_foreign(&path) {
                tracing::warn!(path = %path.display(), "no broker wrote this directory, so it is ignored; check log.dirs");
            } else if name.ends_with(DELETED_SUFFIX) {
                found.deleted.push(path);
            } else if let Some((topic_partition, is_future)) = parse_name(name) {
                found.partitions.push(PartitionDirectory {
                    topic_partition,
                    topic_id: read_topic_id(&path),
                    replaces_another: path.join(REPLACES_ANOTHER).exists(),
                    is_future,
                    has_records: has_records(&path),
                    path,
                });
            }
        }
        Ok(found)
    }

    /// Takes a directory out of use for good: after a crash it is removed at the next start. Returns its new path. Durable
    /// after [`LogDir::sync_names`].
    pub fn retire(path: &Path) -> io::Result<PathBuf> {
        let renamed = with_suffix(path, DELETED_SUFFIX);
        strandline_platform::rename(path, &renamed)?;
        Ok(renamed)
    }

    /// Sets a directory aside that no metadata knows. Durable after [`LogDir::sync_names`].
    pub fn quarantine(path: &Path, now_ms: TimestampMs) -> io::Result<PathBuf> {
        let renamed = with_suffix(path, &format!(".{now_ms}{STRAY_SUFFIX}"));
        strandline_platform::rename(path, &renamed)?;
        if let Err(error) = remove_old_bytes(&renamed) {
            tracing::warn!(%error, "a directory that is set aside keeps the bytes of deleted segments");
        }
        Ok(renamed)
    }

    /// The other directory of a partition that has moved is gone.
    pub fn replaced(path: &Path) -> io::Result<()> {
        fs::remove_file(path.join(REPLACES_ANOTHER))
    }

    /// Removes directories that were set aside at or before `until_ms` and are not needed; returns their paths.
    #[doc(hidden)]
    pub fn remove_strays_except(
        &self,
        until_ms: TimestampMs,
        is_needed: impl Fn(&Path) -> bool,
    ) -> io::Result<Vec<PathBuf>> {
        let mut removed = Vec::new();
        for (since_ms, path) in self.stray_paths()? {
            // A link without a target stays: its disk may return, with the records.
            if since_ms <= until_ms && !is_needed(&path) && path.exists() && !is_foreign(&path) {
                Self::remove_partition(&path, || false)?;
                removed.push(path);
            }
        }
        Ok(removed)
    }

    /// Removes a directory that is out of use, file by file, until `is_stopped`.
    ///
    /// The target of a symbolic link loses only the partition's files. The target and all else in it
    /// are the operator's: it may be the root of a disk, or a log directory by now.
    #[doc(hidden)]
    pub fn remove_partition(path: &Path, is_stopped: impl Fn() -> bool) -> io::Result<()> {
        for entry in fs::read_dir(path)? {
            if is_stopped() {
                return Ok(());
            }
            let entry = entry?;
            if !entry.file_type()?.is_dir() && (is_own(&entry) || !path.is_symlink()) {
                fs::remove_file(entry.path())?;
            }
        }
        // This call does not follow a link.
        fs::remove_dir_all(path)
    }

    /// Whether a partition's directory here is the target of `link`, or another link to that target.
    #[doc(hidden)]
    pub fn uses_target_of(&self, link: &Path) -> io::Result<bool> {
        let target = fs::canonicalize(link)?;
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_name().to_str().and_then(parse_name).is_some()
                && fs::canonicalize(entry.path()).is_ok_and(|path| path == target)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The logs that were set aside, each with the time of that; oldest first.
    pub fn stray_logs(&self) -> io::Result<Vec<(TimestampMs, TopicIdPartition, PathBuf)>> {
        let logs = self
            .stray_paths()?
            .into_iter()
            .filter_map(|(since_ms, path)| {
                let name = path.file_name()?.to_str()?.rsplitn(3, '.').nth(2)?;
                let (name, _) = parse_name(name).filter(|(_, is_future)| !is_future)?;
                let id = TopicIdPartition {
                    topic_id: read_topic_id(&path).ok()?,
                    partition: name.partition,
                };
                Some((since_ms, id, path))
            });
        Ok(logs.collect())
    }

    fn stray_paths(&self) -> io::Result<Vec<(TimestampMs, PathBuf)>> {
        let mut strays = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str());
            let aside = name.and_then(|n| n.strip_suffix(STRAY_SUFFIX));
            let since = aside.and_then(|n| n.rsplit_once('.')?.1.parse::<TimestampMs>().ok());
            strays.extend(since.map(|since| (since, path)));
        }
        strays.sort();
        Ok(strays)
    }
}

/// `<topic>-<partition>`, which a rename may have continued behind a dot.
pub(crate) fn is_of_partition(name: &str) -> bool {
    name.split('-').skip(1).any(|part| {
        let number = part.split('.').next().unwrap_or_default();
        number.parse::<i32>().is_ok()
    })
}

/// Partition and whether the directory is that of a move which has not ended; `None` where the name is no partition's.
pub(crate) fn parse_name(name: &str) -> Option<(TopicPartition, bool)> {
    let is_future = name.ends_with(FUTURE_SUFFIX);
    let name = if is_future {
        name.strip_suffix(FUTURE_SUFFIX)?.rsplit_once('.')?.0
    } else {
        name
    };
    let (topic, partition) = name.rsplit_once('-')?;
    let partition = partition.parse().ok()?;
    Some((TopicPartition::new(topic, partition), is_future))
}

fn read_topic_id(path: &Path) -> Result<TopicId, String> {
    let file = path.join(PARTITION_METADATA);
    let text = fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))?;
    let id = value_of(&text, "topic_id").and_then(parse_base64_id);
    id.filter(|id| !id.is_nil())
        .map(TopicId)
        .ok_or_else(|| format!("{}: it names no topic", file.display()))
}

fn value_of<'a>(metadata: &'a str, wanted: &str) -> Option<&'a str> {
    metadata.lines().find_map(|line| {
        let (key, value) = line.split_once([':', '='])?;
        (key.trim() == wanted).then(|| value.trim())
    })
}

/// Whether a directory may hold records, or once held some. A file that cannot be read counts as records.
fn has_records(path: &Path) -> bool {
    let Ok(entries) = fs::read_dir(path) else {
        return true;
    };
    entries.into_iter().any(|entry| {
        let Ok(entry) = entry else { return true };
        let file = entry.path();
        if file.extension().is_none_or(|e| e != "log") {
            return false;
        }
        let base = file.file_stem().and_then(|s| s.to_str());
        let is_first = base.is_some_and(|b| b.bytes().all(|digit| digit == b'0'));
        !is_first || entry.metadata().map_or(true, |m| m.len() > 0)
    })
}

/// Whether an entry has exactly the name of a file that a broker writes for a partition.
pub(crate) fn is_own(entry: &fs::DirEntry) -> bool {
    const NAMES: [&str; 6] = [
        PARTITION_METADATA,
        EPOCH_FILE,
        LOG_START,
        CHECKPOINT,
        REPLACES_ANOTHER,
        LogDir::TOPIC_DELETED,
    ];
    let is_of_segment = |(base, extension): (&str, &str)| {
        base.len() == 20 && base.parse::<i64>().is_ok() && EXTENSIONS.contains(&extension)
    };
    entry.file_name().to_str().is_some_and(|name| {
        let final_name = match name.rsplit_once('.') {
            Some((rest, suffix)) if TRANSIENT_SUFFIXES.contains(&suffix) => rest,
            _ => name,
        };
        is_marker(Path::new(name))
            || is_recycling_marker(&entry.path())
            || name == EXPIRED_MARKER
            || NAMES.contains(&final_name)
            || final_name.split_once('.').is_some_and(is_of_segment)
    })
}

/// Whether a directory has files, and none of them is a partition's. A crash can leave an empty one.
fn is_foreign(path: &Path) -> bool {
    // Opening the replica reports a directory that cannot be read.
    let mut entries = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .peekable();
    entries.peek().is_some() && !entries.any(|entry| is_own(&entry))
}

/// Shortens the topic's name if the result would be too long for a file system.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = format!("{name}.{}{suffix}", Uuid::new_v4().simple());
    let excess = name.len().saturating_sub(MAX_NAME_BYTES);
    path.with_file_name(name.get(excess..).unwrap_or(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(dir: &LogDir) -> PartitionDirectory {
        dir.partitions().unwrap().partitions.remove(0)
    }

    #[test]
    fn a_directory_whose_metadata_cannot_be_written_does_not_keep_its_name() {
        let parent = tempfile::tempdir().unwrap();
        // A path has at most 4 095 bytes: that of the partition fits, and that of its file does not.
        let mut deep = parent.path().to_path_buf();
        while deep.as_os_str().len() < 3900 {
            deep.push("d".repeat(50));
        }
        let dir = LogDir::open(&deep, 1, None, 0).unwrap();
        let tp = TopicPartition {
            topic: "t".repeat(4085 - deep.as_os_str().len()).into(),
            partition: 0,
        };
        dir.create_partition(&tp, TopicId(Uuid::new_v4()))
            .unwrap_err();
        fs::create_dir(dir.partition_path(&tp)).unwrap();
    }

    #[test]
    fn a_directory_belongs_to_the_topic_that_it_names_and_to_none_where_it_names_none() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let (tp, id) = (TopicPartition::new("a.b-c", 3), TopicId(Uuid::from_u128(7)));
        let path = dir.create_partition(&tp, id).unwrap();
        let here = found(&dir);
        assert_eq!((here.topic_partition, here.topic_id), (tp.clone(), Ok(id)));
        assert!(!here.has_records && !here.is_future && !here.replaces_another);
        let metadata = path.join(PARTITION_METADATA);
        for text in [
            "",
            "version: 0\n",
            "topic_id: AAAAAAAAAAAAAAAAAAAAAA\n",
            "topic_id: x\n",
        ] {
            fs::write(&metadata, text).unwrap();
            assert!(found(&dir).topic_id.is_err(), "{text:?}");
        }
        fs::write(&metadata, [0xff, 0xfe]).unwrap();
        assert!(found(&dir).topic_id.is_err());
        fs::remove_file(&metadata).unwrap();
        assert!(found(&dir).topic_id.is_err());
        fs::create_dir(&metadata).unwrap();
        assert!(found(&dir).topic_id.is_err());
        assert!(dir.create_partition(&tp, id).is_err(), "the name is taken");
    }

    #[test]
    fn a_directory_has_records_when_something_was_appended_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let tp = TopicPartition::new("t", 0);
        let path = dir
            .create_partition(&tp, TopicId(Uuid::from_u128(7)))
            .unwrap();
        let first = path.join(format!("{:020}.log", 0));
        fs::write(&first, "").unwrap();
        assert!(!found(&dir).has_records);
        fs::write(&first, "x").unwrap();
        assert!(found(&dir).has_records);
        fs::remove_file(&first).unwrap();
        fs::write(path.join(format!("{:020}.log", 40)), "").unwrap();
        assert!(found(&dir).has_records);
    }

    #[test]
    fn a_linked_stray_directory_loses_only_the_files_of_its_partition() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let disk = tempfile::tempdir().unwrap();
        fs::create_dir(disk.path().join("other-0")).unwrap();
        let segment = format!("{:020}.log", 0);
        let of_other = format!("other-0/{segment}");
        let own = [segment.as_str(), PARTITION_METADATA, "first-segment-0.tmp"];
        let others = [of_other.as_str(), "meta.properties"];
        for name in own.iter().chain(&others) {
            fs::write(disk.path().join(name), "x").unwrap();
        }
        let link = directory.path().join("t-0.a.1-stray");
        std::os::unix::fs::symlink(disk.path(), &link).unwrap();
        assert_eq!(dir.remove_strays_except(1, |_| false).unwrap(), [link]);
        assert!(own.iter().all(|name| !disk.path().join(name).exists()));
        assert!(others.iter().all(|name| disk.path().join(name).exists()));
    }

    #[test]
    fn an_interrupted_removal_continues_if_only_the_marker_of_the_first_segment_is_left() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let path = directory.path().join(format!("t-0.a{DELETED_SUFFIX}"));
        fs::create_dir(&path).unwrap();
        fs::write(path.join("first-segment-40.tmp"), "").unwrap();
        assert_eq!(dir.partitions().unwrap().deleted, [path]);
    }

    #[test]
    fn names_are_read_as_they_are_written() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let tp = TopicPartition::new("a.b-c", 3);
        let name = |path: PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        let future = name(dir.future_path(&tp));
        assert_eq!(parse_name(&future), Some((tp.clone(), true)));
        assert_eq!(
            parse_name(&name(dir.partition_path(&tp))),
            Some((tp, false))
        );
        assert_eq!(parse_name("lost+found"), None);
    }

    #[test]
    fn a_directory_that_no_broker_wrote_is_neither_listed_nor_removed() {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let files = [
            "invoices-2024",
            "to-delete",
            "plan-1.a-future",
            "invoices-2023.a.5-stray",
        ]
        .map(|name| dir.path.join(name).join("2024.log"));
        for file in &files {
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(file, "mine").unwrap();
        }
        let found = dir.partitions().unwrap();
        assert!(found.partitions.is_empty() && found.deleted.is_empty());
        dir.remove_strays(i64::MAX).unwrap();
        let taken = TopicPartition::new("invoices", 2024);
        let error = dir.create_partition(&taken, TopicId(Uuid::from_u128(7)));
        assert!(error.unwrap_err().to_string().contains("no broker wrote"));
        assert!(files.iter().all(|file| file.exists()));
    }
}
