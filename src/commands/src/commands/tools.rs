//! `strandline tools`: Kafka's tools by their own names.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::Path;

use strandline_tools::TOOLS;

/// Links every name of every tool in `directory` to this binary, and names the links to other programs that it
/// replaces. A file that is no link stops the command before any change.
pub fn install(directory: &Path) -> Result<(), String> {
    let failed = |path: &Path, e: std::io::Error| format!("{}: {e}", path.display());
    fs::create_dir_all(directory).map_err(|e| failed(directory, e))?;
    let binary = std::env::current_exe().map_err(|e| format!("where this binary is: {e}"))?;
    let mut links = Vec::new();
    for name in TOOLS
        .iter()
        .flat_map(|tool| [(*tool).to_owned(), format!("{tool}.sh")])
    {
        let path = directory.join(name);
        let old = match fs::read_link(&path) {
            Ok(target) => Some(target),
            Err(e) if e.kind() == ErrorKind::NotFound => None,
            Err(e) if e.kind() == ErrorKind::InvalidInput => {
                return Err(format!(
                    "{} exists and is not a symbolic link",
                    path.display()
                ));
            }
            Err(e) => return Err(failed(&path, e)),
        };
        links.push((path, old));
    }
    for (path, old) in links {
        if let Some(target) = old {
            fs::remove_file(&path).map_err(|e| failed(&path, e))?;
            if target.file_name() != binary.file_name() {
                println!(
                    "replaced {}, which was a link to {}",
                    path.display(),
                    target.display()
                );
            }
        }
        symlink(&binary, &path).map_err(|e| failed(&path, e))?;
    }
    println!(
        "{} tools, each with and without .sh, in {}",
        TOOLS.len(),
        directory.display()
    );
    Ok(())
}

pub fn list() {
    for tool in TOOLS {
        println!("{tool}");
    }
}
