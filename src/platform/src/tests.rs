//! Both paths against the same expectations.

use std::fs::{self, File};
use std::io::{ErrorKind, IoSlice, Read};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;

macro_rules! expectations {
    ($name:ident, $path:ident) => {
        #[test]
        fn $name() {
            use crate::$path::*;
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("file");
            fs::write(&path, b"0123456789").unwrap();
            let file = File::open(&path).unwrap();
            let (sender, mut receiver) = UnixStream::pair().unwrap();
            let head = [IoSlice::new(b"a"), IoSlice::new(b"b")];
            assert_eq!(send_before_file(&sender, &head).unwrap(), 2);
            assert_eq!(send_file(&sender, &file, 2, 3).unwrap(), 3);
            assert_eq!(send_file(&sender, &file, 8, 100).unwrap(), 2);
            assert_eq!(send_file(&sender, &file, 10, 100).unwrap(), 0);
            let mut received = [0; 7];
            receiver.read_exact(&mut received).unwrap();
            assert_eq!(&received, b"ab23489");
            let mut bytes = [0; 5];
            sync_tree(&File::open(directory.path()).unwrap(), directory.path()).unwrap();
            rename(&path, &path.with_extension("old")).unwrap();
            assert!(!path.exists() && path.with_extension("old").exists());
            evict(&file, 0, None).unwrap();
            match read_cached(&file, &mut bytes, 5) {
                Ok(read) => assert_eq!(&bytes[..read], b"56789"),
                Err(e) => assert!(matches!(
                    e.kind(),
                    ErrorKind::WouldBlock | ErrorKind::Unsupported
                )),
            }
            let blocks = blocks_read_by_thread();
            assert!(blocks_read_by_thread() >= blocks);
            assert!(open_direct(&directory.path().join("missing")).is_err());
            assert!(open_direct_for_writes(&directory.path().join("missing")).is_err());
            assert!(open_file_descriptors().unwrap() >= 3);
            let is_linux = stringify!($path) == "linux";
            // The tests of recycled segments show its effect. Not every file system supports it.
            let writable = File::options().write(true).open(path.with_extension("old"));
            assert!(detach_pages(&writable.unwrap()).is_err() || is_linux);
            assert_eq!(fs::read(path.with_extension("old")).unwrap(), b"0123456789");
            if is_linux {
                assert!(is_in_memory(tempfile::tempfile_in("/dev/shm").unwrap()));
                assert!(!is_in_memory(File::open("/proc/self/stat").unwrap()));
            } else {
                assert!(!is_in_memory(&file));
            }
            assert_eq!(
                process_usage().is_some_and(|u| u.resident_bytes > 0.0),
                is_linux
            );
            assert_eq!(
                disk_traffic().is_some(),
                is_linux && std::fs::exists("/proc/self/io").unwrap()
            );
            assert_eq!(abstract_socket("name").is_ok(), is_linux);
            assert_eq!(set_thread_nice(19).is_ok(), is_linux);
            forbid_memory_access().unwrap();
        }
    };
}

#[cfg(target_os = "linux")]
expectations!(the_calls_of_linux_work, linux);
expectations!(the_portable_calls_work, portable);

#[test]
fn the_portable_flush_visits_every_file_before_its_directory_and_reports_errors() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    fs::create_dir(root.join("t-0")).unwrap();
    fs::write(root.join("t-0/0.log"), b"").unwrap();
    symlink("/dev/null", root.join("device")).unwrap();
    symlink("missing", root.join("dangling")).unwrap();
    let mut seen = Vec::new();
    crate::portable::walk(root, &mut |path| {
        seen.push(path.to_owned());
        Ok(())
    })
    .unwrap();
    assert_eq!(
        seen,
        [root.join("t-0/0.log"), root.join("t-0"), root.to_owned()]
    );
    let failed = crate::portable::walk(root, &mut |path| {
        if path.ends_with("0.log") {
            Err(ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    });
    assert_eq!(failed.unwrap_err().kind(), ErrorKind::StorageFull);
}

#[test]
fn the_portable_flush_skips_only_unreadable_entries_of_the_system() {
    for (name, is_skipped) in [
        ("lost+found", true),
        (".Spotlight-V100", true),
        ("t-0", false),
        (".t-0", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(name)).unwrap();
        let walked = crate::portable::walk(directory.path(), &mut |path| {
            if path.ends_with(name) {
                Err(ErrorKind::PermissionDenied.into())
            } else {
                Ok(())
            }
        });
        assert_eq!(walked.is_ok(), is_skipped, "{name}");
    }
}

#[test]
fn the_portable_flush_finds_a_file_that_is_renamed_all_the_time() {
    let directory = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|name| directory.path().join(name));
    fs::write(&a, b"").unwrap();
    std::thread::scope(|scope| {
        let renaming = scope.spawn(|| {
            for _ in 0..2000 {
                crate::portable::rename(&a, &b).unwrap();
                crate::portable::rename(&b, &a).unwrap();
            }
        });
        while !renaming.is_finished() {
            let mut files = 0;
            crate::portable::walk(directory.path(), &mut |path| {
                files += usize::from(File::open(path)?.metadata()?.is_file());
                Ok(())
            })
            .unwrap();
            assert_eq!(files, 1);
        }
    });
}

#[test]
fn an_ignored_hangup_is_noticed_on_both_paths() {
    const EXPECTED: &str = "STRANDLINE_IGNORES_HANGUP";
    if std::env::var_os(EXPECTED).is_some() {
        assert!(crate::portable::ignores_hangup());
        return assert!(crate::ignores_hangup());
    }
    assert_eq!(crate::portable::ignores_hangup(), crate::ignores_hangup());
    let script =
        r#"trap '' HUP; exec "$0" --exact tests::an_ignored_hangup_is_noticed_on_both_paths"#;
    let mut child = std::process::Command::new("/bin/sh");
    child
        .args(["-c", script])
        .arg(std::env::current_exe().unwrap())
        .env(EXPECTED, "1");
    let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
    assert!(output.contains(" 1 passed"), "{output}");
}
