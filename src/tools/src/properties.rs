//! `key=value` settings: from a file, from options, the later ones first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use strandline_security::references::Providers;
use strandline_types::sync::Mutex;
use strandline_types::{PropertiesError, parse_properties, parse_settings, property_warning};

use crate::failure::{Failure, warn};

#[cfg(test)]
thread_local! {
    pub static READ_KEYS: std::cell::Cell<BTreeSet<String>> = std::cell::Cell::default();
}

#[derive(Clone, Debug, Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    file: Option<PathBuf>,
    /// The keys whose values are not those of the file.
    replaced: BTreeSet<String>,
}

/// A pipe can be read only once, so later calls get the bytes of the first.
fn contents(path: &Path) -> std::io::Result<Vec<u8>> {
    static PIPES: LazyLock<Mutex<BTreeMap<PathBuf, Vec<u8>>>> = LazyLock::new(Mutex::default);
    if path.is_file() {
        return std::fs::read(path);
    }
    let mut pipes = PIPES.lock();
    if let Some(bytes) = pipes.get(path) {
        return Ok(bytes.clone());
    }
    let bytes = std::fs::read(path)?;
    pipes.insert(path.to_owned(), bytes.clone());
    Ok(bytes)
}

/// The file and the last line that sets a key, for an error.
pub fn place_of_property(path: &Path, key: &str) -> Option<String> {
    let text = String::from_utf8_lossy(&contents(path).ok()?).replace("\r\n", "\n");
    let sets_key = |line: &str| {
        let mut words = line
            .trim_start_matches(['\u{feff}', ' ', '\t'])
            .split(['=', ':', ' ', '\t']);
        words.next() == Some(key)
    };
    let lines = text.split(['\n', '\r']).zip(1..);
    let (_, number) = lines.filter(|(line, _)| sets_key(line)).last()?;
    Some(format!("{}, line {number}", path.display()))
}

impl Properties {
    /// Settings of a client or a node: values are trimmed, and doubtful ones are reported.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let mut properties = Self::read(path, parse_settings)?;
        for (key, value) in &mut properties.values {
            if let Some(warning) = property_warning(key, value) {
                eprintln!("WARN {}: {warning}", path.display());
            }
            *value = value.trim().to_owned();
        }
        Ok(properties)
    }

    /// As [`Self::load`] without warnings, for a file that is loaded later.
    pub(crate) fn preview(path: &Path) -> Result<Self, Failure> {
        let mut properties = Self::read(path, parse_settings)?;
        for value in properties.values.values_mut() {
            *value = value.trim().to_owned();
        }
        Ok(properties)
    }

    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Settings of a reader or a formatter, in which white space is a value.
    fn load_verbatim(path: &Path) -> Result<Self, Failure> {
        Self::read(path, parse_properties)
    }

    fn read(
        path: &Path,
        parse: impl Fn(&[u8]) -> Result<Vec<(String, String)>, PropertiesError>,
    ) -> Result<Self, Failure> {
        let failed = |e: String| Failure::stderr(format!("{}: {e}", path.display()));
        let bytes = contents(path).map_err(|e| failed(e.to_string()))?;
        let pairs = parse(&bytes).map_err(|e| failed(e.to_string()))?;
        Ok(Self {
            values: pairs.into_iter().collect(),
            file: Some(path.to_owned()),
            replaced: BTreeSet::new(),
        })
    }

    /// A client's file, and the pairs of its options over that.
    pub fn of_client(file: Option<&Path>, pairs: &[&[String]]) -> Result<Self, Failure> {
        let mut properties = file.map(Self::load).transpose()?.unwrap_or_default();
        properties.add(&pairs.concat())?;
        Ok(properties)
    }

    /// The same for a formatter or a reader.
    pub fn verbatim(file: Option<&Path>, pairs: &[&[String]]) -> Result<Self, Failure> {
        let mut properties = file
            .map(Self::load_verbatim)
            .transpose()?
            .unwrap_or_default();
        properties.add(&pairs.concat())?;
        Ok(properties)
    }

    /// With the values of references such as `${file:/run/secrets/password}`.
    pub fn resolved(&self) -> Result<Self, String> {
        self.resolved_where(|_| true)
    }

    /// The same for the keys of a node's file that place the node. Its secrets may be out of a tool's reach.
    pub fn resolved_for_node(&self) -> Result<Self, Failure> {
        let families = [
            "node.id",
            "broker.id",
            "log.dir",
            "metadata.log.dir",
            "process.roles",
            "controller.",
        ];
        let places_node =
            |key: &str| key.ends_with("listeners") || families.iter().any(|f| key.starts_with(f));
        self.resolved_where(places_node).map_err(Failure::stderr)
    }

    pub fn resolved_where(&self, wanted: impl Fn(&str) -> bool) -> Result<Self, String> {
        let providers = Providers::from_properties(&|key| self.get(key).map(str::to_owned))?;
        let mut resolved = self.clone();
        for (key, value) in resolved.values.iter_mut().filter(|(key, _)| wanted(key)) {
            *value = providers
                .resolve(value)
                .map_err(|reason| format!("{key}: {reason}"))?;
        }
        Ok(resolved)
    }

    /// Adds `key=value` pairs as options give them.
    fn add(&mut self, pairs: &[String]) -> Result<(), Failure> {
        for pair in pairs {
            let (key, value) = pair
                .split_once('=')
                .ok_or_else(|| Failure::stderr(format!("Invalid property: {pair}")))?;
            self.set(key.trim(), value);
        }
        Ok(())
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.values.insert(key.to_owned(), value.to_owned());
        self.replaced.insert(key.to_owned());
    }

    /// An error about a key, with its place in the file.
    pub fn error(&self, key: &str, text: &str) -> Failure {
        let file = self.file.as_ref().filter(|_| !self.replaced.contains(key));
        let place = file.and_then(|file| place_of_property(file, key));
        Failure::stderr(place.map_or_else(|| text.to_owned(), |place| format!("{text} ({place})")))
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        #[cfg(test)]
        READ_KEYS.set(
            READ_KEYS
                .take()
                .into_iter()
                .chain([key.to_owned()])
                .collect(),
        );
        self.values.get(key).map(String::as_str)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.values.iter()
    }

    /// Sets a property that the tool decides, as Kafka's does.
    pub fn impose(&mut self, key: &str, value: &str) {
        if self.get(key).is_some_and(|given| given != value) {
            warn(&format!("{key} has no effect: this tool uses {value}"));
        }
        self.set(key, value);
    }

    /// For a formatter or a reader, which take any other word as `false`.
    pub fn is_true(&self, key: &str) -> bool {
        self.flag(key, false).unwrap_or_else(|_| {
            warn(&format!(
                "{key} is neither true nor false, and counts as false"
            ));
            false
        })
    }

    pub fn flag(&self, key: &str, default: bool) -> Result<bool, Failure> {
        self.choice(key, &[("true", true), ("false", false)])
            .map(|found| found.unwrap_or(default))
    }

    /// The value that a word stands for, in either case.
    pub fn choice<T: Copy>(&self, key: &str, words: &[(&str, T)]) -> Result<Option<T>, Failure> {
        let Some(value) = self.get(key) else {
            return Ok(None);
        };
        let found = words
            .iter()
            .find(|(word, _)| value.trim().eq_ignore_ascii_case(word));
        found.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            self.error(
                key,
                &format!(
                    "Invalid value {value} for configuration {key}: String must be one of: {}",
                    words.join(", ")
                ),
            )
        })
    }

    /// Warns of the properties of a formatter or a reader that are not among `known`.
    pub fn warn_of_others(&self, known: &[&str]) {
        for key in self.values.keys().filter(|key| {
            !known.contains(&key.as_str()) && !crate::registry::RegistryClient::reads(key)
        }) {
            warn(&format!(
                "{key} has no effect; the properties are {}",
                known.join(", ")
            ));
        }
    }

    pub fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> Result<T, Failure> {
        let Some(value) = self.get(key) else {
            return Ok(default);
        };
        value.trim().parse().map_err(|_| {
            self.error(
                key,
                &format!("Invalid value {value} for configuration {key}: not a number of its type"),
            )
        })
    }

    pub fn millis(&self, key: &str, default: Duration) -> Result<Duration, Failure> {
        let ms = self.number(key, default.as_millis() as u64)?;
        Ok(Duration::from_millis(ms))
    }
}
