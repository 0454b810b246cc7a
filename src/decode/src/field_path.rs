//! Finds the values of a field in JSON text, without building its tree.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::{DecodeError, MAX_DEPTH};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Names joined by dots, such as `items.sku`. A key may contain dots itself. An array stands for each
/// of its elements, unless an index follows it: `items.0.sku` or `items[0].sku`.
#[derive(Clone, Debug)]
pub struct FieldPath(String);

impl FieldPath {
    pub fn new(path: &str) -> Self {
        let path = path.trim().replace("[*]", "").replace("[]", "");
        let path = path.replace('[', ".").replace(']', "");
        let path = path
            .strip_prefix("$.")
            .or(path.strip_prefix('.'))
            .unwrap_or(&path);
        Self(path.to_owned())
    }

    /// Calls `found` with the JSON text of each value. An array at the end of the path is reported
    /// after its elements. Text that is not JSON has no fields, and fails only if it begins as an object.
    pub fn visit(&self, json: &[u8], found: &mut dyn FnMut(&str)) -> Result<(), DecodeError> {
        let json = json
            .strip_prefix(BYTE_ORDER_MARK)
            .unwrap_or(json)
            .trim_ascii();
        let step = Step {
            path: Some(self.0.as_str()).filter(|path| !path.is_empty()),
            depth: 0,
            found,
            rest: None,
        };
        let failure = match str::from_utf8(json) {
            Ok(json) => step.enter(json).err().map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        match failure.filter(|_| json.starts_with(b"{")) {
            Some(reason) => Err(DecodeError::new(format!("not readable as JSON: {reason}"))),
            None => Ok(()),
        }
    }
}

struct Step<'a> {
    /// The names that are left.
    path: Option<&'a str>,
    depth: usize,
    found: &'a mut dyn FnMut(&str),
    /// The part of an object behind the last match. `None` once no further key can match.
    rest: Option<&'a str>,
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Step<'a> {
    fn enter(mut self, json: &'a str) -> serde_json::Result<()> {
        let descends = json.starts_with('[') || self.path.is_some() && json.starts_with('{');
        if descends && self.depth < MAX_DEPTH {
            self.rest = Some(json);
            let walked = serde_json::Deserializer::from_str(json).deserialize_any(&mut self);
            // An object that is left early ends with an error.
            self.rest.map_or(Ok(()), |_| walked)?;
        }
        if self.path.is_none() {
            (self.found)(json);
        }
        Ok(())
    }

    fn descend(&mut self, path: Option<&str>, value: &RawValue) {
        let step = Step {
            path,
            depth: self.depth + 1,
            found: self.found,
            rest: None,
        };
        // A raw value is valid JSON.
        drop(step.enter(value.get()));
    }

    /// Most of the time goes into skipping fields, so an object is left after its last match.
    fn may_match_after(&mut self, value: &str) -> bool {
        let first = self
            .path
            .and_then(|path| path.split('.').next())
            .unwrap_or_default();
        let behind = |rest: &'a str| {
            let start = value.as_ptr().addr().checked_sub(rest.as_ptr().addr())?;
            rest.get(start + value.len()..)
        };
        let may_match = |rest: &&str| rest.contains('\\') || rest.contains(first);
        self.rest = self.rest.and_then(behind).filter(may_match);
        self.rest.is_some()
    }

    /// The rest of the path, if the path begins with this name.
    #[expect(clippy::option_option, reason = "the rest is a `path`")]
    fn behind(&self, name: &str) -> Option<Option<&'a str>> {
        match self.path?.strip_prefix(name)? {
            "" => Some(None),
            rest => rest.strip_prefix('.').map(Some),
        }
    }
}

impl<'de> Visitor<'de> for &mut Step<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(Key(key)) = entries.next_key()? {
            match self.behind(&key) {
                Some(rest) => {
                    let value = entries.next_value()?;
                    self.descend(rest, value);
                    if !self.may_match_after(value.get()) {
                        break;
                    }
                }
                None => drop(entries.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let first = self.path.and_then(|path| path.split('.').next());
        let index = first.and_then(|name| Some((name.parse::<usize>().ok()?, self.behind(name)?)));
        let mut position = 0;
        while let Some(element) = elements.next_element()? {
            match index {
                None => self.descend(self.path, element),
                Some((index, rest)) if index == position => self.descend(rest, element),
                Some(_) => {}
            }
            position += 1;
        }
        Ok(())
    }
}
