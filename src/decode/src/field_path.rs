//! Finds the values of a field in JSON text, without building its tree.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::MAX_DEPTH;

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
    /// after its elements. Text that is not JSON has no fields.
    pub fn visit(&self, json: &[u8], found: &mut dyn FnMut(&str)) {
        if let Ok(json) = str::from_utf8(json) {
            let path = Some(self.0.as_str()).filter(|path| !path.is_empty());
            Step {
                path,
                depth: 0,
                found,
            }
            .enter(json.trim());
        }
    }
}

struct Step<'a> {
    /// The names that are left.
    path: Option<&'a str>,
    depth: usize,
    found: &'a mut dyn FnMut(&str),
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Step<'a> {
    fn enter(mut self, json: &str) {
        let descends = json.starts_with('[') || self.path.is_some() && json.starts_with('{');
        if descends && self.depth < MAX_DEPTH {
            drop(serde_json::Deserializer::from_str(json).deserialize_any(&mut self));
        }
        if self.path.is_none() {
            (self.found)(json);
        }
    }

    fn descend(&mut self, path: Option<&str>, value: &RawValue) {
        let step = Step {
            path,
            depth: self.depth + 1,
            found: self.found,
        };
        step.enter(value.get());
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
                Some(rest) => self.descend(rest, entries.next_value()?),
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
