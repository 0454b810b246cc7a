//! Reads the files that security settings name.

use std::path::Path;

/// A machine's bundle of all public CAs has 0.3 MB.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Reads a regular file of bounded size. A device or a pipe might never end.
pub(crate) fn read_limited(path: &Path) -> Result<Vec<u8>, String> {
    let metadata = std::fs::metadata(path).map_err(|e| e.to_string())?;
    if !metadata.is_file() {
        return Err("not a regular file".into());
    }
    if metadata.len() > MAX_FILE_BYTES {
        return Err(format!("more than {MAX_FILE_BYTES} bytes"));
    }
    std::fs::read(path).map_err(|e| e.to_string())
}
