//! Converts the metadata directory of release 9169f6b, which wrote postcard, to today's formats.
//!
//! The log, the vote and the snapshot are converted one by one. Each entry keeps its term and its
//! index, so every member converts its own directory without the others, and Raft then decides as
//! after any restart which entries are committed. All members get equal records for an entry. The
//! other files of that release (partitions, checkpoints, objects) have today's formats already.
//!
//! *Crash consistency.* [`Migration::prepare`] converts everything in memory and writes nothing. A
//! file shows by its first bytes which format it has, so a start repeats the steps for the files
//! that are still old.
//!
//! | step | a crash behind it leaves |
//! |---|---|
//! | create `9169f6b/`, copy each old file into it | the old files; 9169f6b still starts |
//! | write each `NAME.migrated` | the same |
//! | rename each `NAME.migrated` to `NAME` | files of both formats; 9169f6b no longer starts |
//!
//! `postcard` reads the encoding, `records` and `image` the metadata, and `files` the Raft state.

mod files;
mod image;
mod postcard;
mod records;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use self::postcard::ParseError;
use crate::QuorumError;
use crate::log_store::{LOG, VOTE};
use crate::recovery::{MEMBER_ID, has_contents, missing};
use crate::state_machine::SNAPSHOT;
use crate::storage_file::{FRAME_OVERHEAD, MAGIC, frames, read, replace};

/// The release whose files are converted, and the subdirectory that keeps them afterwards.
const RELEASE: &str = "9169f6b";
/// The extension of a converted file before it takes the place of the old one.
const STAGED: &str = "migrated";
/// The log is replaced first: every member has one, and 9169f6b cannot open the new one.
const FILES: [&str; 3] = [LOG, VOTE, SNAPSHOT];

/// The conversion of one metadata directory. No other process may use the directory meanwhile.
#[derive(Debug)]
pub struct Migration {
    directory: PathBuf,
    files: Vec<ConvertedFile>,
}

#[derive(Debug)]
struct ConvertedFile {
    name: &'static str,
    old: Vec<u8>,
    new: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    CreateBackup,
    BackUp(&'a ConvertedFile),
    Stage(&'a ConvertedFile),
    Install(&'a ConvertedFile),
}

impl Migration {
    /// Whether a file of the directory lacks today's format. Reads only the first bytes of each.
    pub fn may_be_needed(directory: &Path) -> Result<bool, QuorumError> {
        for name in FILES {
            if lacks_magic(&directory.join(name)).map_err(failed(directory))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads and converts the files of 9169f6b; `None` if there are none. Writes nothing, and fails
    /// if a file is corrupt or missing. Blocks on the disk.
    pub fn prepare(directory: &Path) -> Result<Option<Self>, QuorumError> {
        let files = convert(directory).map_err(failed(directory))?;
        Ok((!files.is_empty()).then(|| Self {
            directory: directory.to_path_buf(),
            files,
        }))
    }

    /// The steps that make the new files durable beside the old ones. Each call of `next` executes
    /// one step, and the caller stops at an error.
    pub fn stage(&self) -> impl Iterator<Item = Result<(), QuorumError>> {
        let steps = [Step::CreateBackup].into_iter();
        let steps = steps.chain(self.files.iter().map(Step::BackUp));
        let steps = steps.chain(self.files.iter().map(Step::Stage));
        steps.map(|step| self.run(step))
    }

    /// The steps that replace the old files, after all steps of [`Migration::stage`].
    pub fn install(&self) -> impl Iterator<Item = Result<(), QuorumError>> {
        self.files.iter().map(|file| self.run(Step::Install(file)))
    }

    /// The directory that keeps the old files. No release reads them.
    pub fn backup(&self) -> PathBuf {
        self.directory.join(RELEASE)
    }

    fn run(&self, step: Step<'_>) -> Result<(), QuorumError> {
        self.execute(step).map_err(|error| {
            let text = format!(
                "the migration from release {RELEASE} stopped, and the next start repeats it: {error}"
            );
            failed(&self.directory)(io::Error::new(error.kind(), text))
        })
    }

    fn execute(&self, step: Step<'_>) -> io::Result<()> {
        let path = |file: &ConvertedFile| self.directory.join(file.name);
        match step {
            Step::CreateBackup => fs::create_dir_all(self.backup())?,
            Step::BackUp(file) => return replace(&self.backup().join(file.name), &file.old),
            Step::Stage(file) => return replace(&path(file).with_extension(STAGED), &file.new),
            Step::Install(file) => fs::rename(path(file).with_extension(STAGED), path(file))?,
        }
        File::open(&self.directory)?.sync_all()
    }
}

fn failed(directory: &Path) -> impl Fn(io::Error) -> QuorumError {
    move |source| QuorumError::Io {
        path: directory.to_path_buf(),
        source,
    }
}

/// Whether a file has contents that do not begin as today's format does.
fn lacks_magic(path: &Path) -> io::Result<bool> {
    if !has_contents(path)? {
        return Ok(false);
    }
    let mut first = Vec::new();
    let length = FRAME_OVERHEAD + MAGIC.len();
    let file = File::open(path)?;
    file.take(length as u64).read_to_end(&mut first)?;
    Ok(first.get(FRAME_OVERHEAD..) != Some(MAGIC))
}

fn convert(directory: &Path) -> io::Result<Vec<ConvertedFile>> {
    let (mut old_files, mut is_resumed) = (Vec::new(), false);
    for name in FILES {
        let path = directory.join(name);
        if lacks_magic(&path)? {
            old_files.push((name, read(&path)?));
        } else {
            is_resumed |= has_contents(&path)?;
        }
    }
    // Without a whole frame, nothing shows which release wrote a file. Recovery reports the file.
    if !old_files
        .iter()
        .any(|(_, old)| frames(old).next().is_some())
    {
        return Ok(Vec::new());
    }
    let mut converted = Vec::new();
    let (mut bounds, mut snapshot_end) = (None, None);
    for (name, old) in old_files {
        let new = match name {
            LOG => files::log(&old).map(|(new, found)| {
                bounds = Some(found);
                new
            }),
            SNAPSHOT => files::snapshot(&old).map(|(new, last)| {
                snapshot_end = last;
                new
            }),
            _ => files::vote(&old),
        };
        let new = new.map_err(|reason| unreadable(&directory.join(name), &reason))?;
        converted.push(ConvertedFile { name, old, new });
    }
    // An earlier start has made these checks, and recovery repeats them on the new files.
    if !is_resumed {
        let bounds = bounds.ok_or_else(|| missing(directory, LOG))?;
        if bounds.purged > snapshot_end {
            return Err(missing(directory, SNAPSHOT));
        }
        // Only the first entry, which forms the quorum, is written before a vote.
        if bounds.last.is_some_and(|last| last.index > 0) {
            for name in [VOTE, MEMBER_ID] {
                if !has_contents(&directory.join(name))? {
                    return Err(missing(directory, name));
                }
            }
        }
    }
    Ok(converted)
}

fn unreadable(path: &Path, reason: &ParseError) -> io::Error {
    let text = format!(
        "{} is of another format than this release's, and cannot be migrated as a file of release {RELEASE}: {reason}. No \
         file was changed. Restore the file, or start the build that wrote it. Or, if other controllers have a quorum, set the \
         directory aside and start again; the node joins anew",
        path.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}
