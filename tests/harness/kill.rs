//! Kills a process at one moment, as far as its files can tell: the files are read, the process
//! stops, and their contents return. Writes that the kernel has accepted are kept, as after a real
//! `kill -9`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

/// The time within which the process must pause its writes for one reading.
const DEADLINE: Duration = Duration::from_secs(30);

/// The contents of each file; `None` for a directory. A directory sorts before its entries.
type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// The contents of some directories at one moment.
pub(crate) struct Moment {
    directories: Vec<PathBuf>,
    tree: Tree,
}

impl Moment {
    /// Reads until two successive readings are equal. One reading alone can combine an old file
    /// with a newer one, such as the metadata before an upload with the object: no kill leaves that.
    pub fn take(directories: &[&Path]) -> Self {
        let began = Instant::now();
        let mut tree = read_all(directories);
        loop {
            let again = read_all(directories);
            if again == tree {
                let directories = directories.iter().map(|d| d.to_path_buf()).collect();
                return Self { directories, tree };
            }
            assert!(began.elapsed() < DEADLINE, "the files keep changing");
            tree = again;
        }
    }

    /// Puts everything back. The processes that wrote to the directories must have ended.
    pub fn restore(self) {
        for directory in &self.directories {
            fs::remove_dir_all(directory).expect("files can be removed");
        }
        for (path, contents) in self.tree {
            let restored = match contents {
                Some(contents) => fs::write(path, contents),
                None => fs::create_dir(path),
            };
            restored.expect("files can be written");
        }
    }
}

fn read_all(directories: &[&Path]) -> Tree {
    let mut tree = Tree::new();
    for directory in directories {
        read_into(&mut tree, directory).expect("files can be read");
    }
    tree
}

/// Ignores files that disappear meanwhile: the next reading does not list them.
fn read_into(tree: &mut Tree, directory: &Path) -> io::Result<()> {
    let entries = fs::read_dir(directory)?;
    tree.insert(directory.to_path_buf(), None);
    for entry in entries {
        let path = entry?.path();
        let read = if path.is_dir() {
            read_into(tree, &path)
        } else {
            fs::read(&path).map(|contents| drop(tree.insert(path, Some(contents))))
        };
        match read {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writer creates a numbered file in the first directory, and then in the second.
    #[test]
    fn a_moment_has_no_write_without_the_writes_before_it() {
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let directories = [first.path(), second.path()];
        let count = |moment: &Moment, directory| {
            let paths = moment.tree.keys();
            paths.filter(|p| p.parent() == Some(directory)).count()
        };
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for number in 0..500 {
                    for directory in directories {
                        fs::write(directory.join(number.to_string()), "x").unwrap();
                    }
                }
            });
            loop {
                let moment = Moment::take(&directories);
                let [earlier, later] = directories.map(|directory| count(&moment, directory));
                assert!((later..=later + 1).contains(&earlier), "{earlier} {later}");
                if writer.is_finished() {
                    break;
                }
            }
        });
    }
}
