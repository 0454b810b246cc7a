//! Text that users give a tool: JSON and CSV files, and lines of standard input.

use std::io::{self, BufRead};
use std::path::Path;

use regex::Regex;
use strandline_types::is_utf16;

/// A file in UTF-8, without its byte order mark. An error names the file.
pub fn read_text(path: &Path) -> Result<String, String> {
    let failed = |reason: String| format!("{}: {reason}", path.display());
    let bytes = std::fs::read(path).map_err(|e| failed(e.to_string()))?;
    if is_utf16(&bytes) {
        return Err(failed("the file is in UTF-16; save it as UTF-8".into()));
    }
    let text = String::from_utf8(bytes).map_err(|e| {
        let line = line_at(e.as_bytes(), e.utf8_error().valid_up_to());
        failed(format!("line {line}: not UTF-8"))
    })?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The number of the line that has a byte. The first line is 1.
pub fn line_at(text: &[u8], position: usize) -> usize {
    let ends = text.iter().enumerate().take(position).filter(|(at, byte)| {
        **byte == b'\n' || **byte == b'\r' && text.get(at + 1) != Some(&b'\n')
    });
    ends.count() + 1
}

/// A separator that Kafka reads as a regular expression. One without a backslash or a bracket is
/// literal here, so that `|` and `.` mean themselves.
pub enum Separator {
    Literal(String),
    Pattern(Regex),
}

impl Separator {
    pub fn new(text: &str) -> Self {
        let pattern = Regex::new(text).ok().filter(|_| text.contains(['\\', '[']));
        pattern.map_or_else(|| Self::Literal(text.to_owned()), Self::Pattern)
    }

    /// Without empty parts at the end, as in Java.
    pub fn split<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let mut parts: Vec<_> = match self {
            Self::Literal(separator) => text.split(separator).collect(),
            Self::Pattern(pattern) => pattern.split(text).collect(),
        };
        while parts.pop_if(|part| part.is_empty()).is_some() {}
        parts
    }
}

/// Lines as Java reads them: LF, CR or CRLF ends a line, and U+FFFD replaces bytes that are not UTF-8.
pub struct Lines<R> {
    input: R,
    follows_return: bool,
}

impl<R: BufRead> Lines<R> {
    pub fn new(input: R) -> Self {
        Self {
            input,
            follows_return: false,
        }
    }

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok([]) => return Ok((!line.is_empty()).then_some(line)),
                buffer => buffer?,
            };
            if std::mem::take(&mut self.follows_return) && buffer.starts_with(b"\n") {
                self.input.consume(1);
                continue;
            }
            let text = buffer.split(|byte| matches!(byte, b'\n' | b'\r')).next();
            let text = text.unwrap_or_default();
            line.extend_from_slice(text);
            let (length, end) = (text.len(), buffer.get(text.len()).copied());
            self.input.consume(length + usize::from(end.is_some()));
            if let Some(end) = end {
                self.follows_return = end == b'\r';
                return Ok(Some(line));
            }
        }
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        let line = self.read().transpose()?;
        Some(line.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_do_not_depend_on_where_a_read_ends() {
        let text = b"a\r\nb\r\rc\n\n\xc3\xa9\xe9\r\nlast";
        for capacity in 1..text.len() {
            let lines = Lines::new(io::BufReader::with_capacity(capacity, &text[..]));
            let lines: Vec<String> = lines.map(Result::unwrap).collect();
            assert_eq!(lines, ["a", "b", "", "c", "", "é\u{fffd}", "last"]);
        }
        assert_eq!(line_at(text, text.len() - 1), 7);
    }
}
