//! The text that `strandline dev` prints when its broker is ready.

use std::net::SocketAddr;
use std::path::Path;

/// The bare name if the PATH leads to this binary.
pub(super) fn shortest_name(binary: &Path) -> &Path {
    let name = Path::new("strandline");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|directory| directory.join(name));
    match candidates.find_map(|candidate| candidate.canonicalize().ok()) {
        Some(found) if found == binary => name,
        _ => binary,
    }
}

/// The next steps. The lines can be pasted into a shell in any directory.
pub(super) fn welcome(
    binary: &Path,
    address: SocketAddr,
    http: &str,
    registry: &str,
    data: &Path,
    remote: &str,
    config: Option<&Path>,
) -> String {
    let binary = quoted(&binary.display().to_string());
    let console = match config {
        _ if http.is_empty() => String::new(),
        None => format!("Console: {http}/console\n"),
        Some(path) => format!(
            "Console: {http}/console (user and password are in {})\n",
            path.display()
        ),
    };
    let console = console
        .replace("//0.0.0.0:", "//127.0.0.1:")
        .replace("//[::]:", "//[::1]:");
    let registry = match registry {
        "" => String::new(),
        url => format!("Schema registry: {url}\n"),
    };
    let config = config.map_or(String::new(), |path| {
        format!(" --command-config {}", quoted(&path.display().to_string()))
    });
    format!(
        "strandline is ready: Kafka clients on {address}, {http}/, data in {}\n\
         New topics use tiered storage in {remote}.\n{console}{registry}\n\
         Try, in another terminal:\n\
         \x20 {binary} kafka-topics --bootstrap-server {address}{config} --create --topic first\n\
         \x20 {binary} kafka-console-producer --bootstrap-server {address}{config} --topic first\n\
         \x20 {binary} kafka-console-consumer --bootstrap-server {address}{config} --topic first --from-beginning\n\
         \x20 {binary} demo --bootstrap {address}{config} --http {http}\n\
         \x20 {binary} tier status --http {http}{config}\n",
        data.display()
    )
}

/// One word for a shell.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+=:,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_name_the_binary_by_its_whole_path_as_one_word() {
        let address = SocketAddr::from(([127, 0, 0, 1], 9092));
        let binary = Path::new("/opt/it's here/strandline");
        let text = welcome(
            binary,
            address,
            "https://127.0.0.1:9644",
            "https://127.0.0.1:9681",
            Path::new("/d"),
            "file:///d",
            Some(Path::new("/d/client.properties")),
        );
        let lines: Vec<&str> = text.lines().filter(|l| l.starts_with("  ")).collect();
        assert_eq!(lines.len(), 5, "{text}");
        assert!(text.contains("Console: https://127.0.0.1:9644/console"));
        for line in lines {
            assert!(
                line.starts_with("  '/opt/it'\\''s here/strandline' "),
                "{line}"
            );
        }
        assert_eq!(quoted("/usr/bin/strandline"), "/usr/bin/strandline");
    }
}
