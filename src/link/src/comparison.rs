//! Decides whether a mirror has the records of its source, offset by offset. Pure.
//!
//! Each side of a compacted topic compacts at its own pace, so only the last value of each key must
//! be equal. A topic may have been compacted under earlier settings: a gap in the source proves that.

use std::collections::HashMap;

use strandline_types::Offset;

/// Of one compacted partition: the keys with a record that only one side has.
const MAX_UNMATCHED_KEYS: usize = 1 << 21;

/// A record, with hashes for its bytes.
#[derive(PartialEq)]
pub(crate) struct Item {
    pub offset: Offset,
    pub key: Option<u64>,
    pub content: u64,
    /// To a `read_committed` consumer.
    pub is_visible: bool,
    pub is_tombstone: bool,
}

/// The keys whose last record is on one side only, with the offset of that record.
pub(crate) type Unmatched = HashMap<Option<u64>, Offset>;

#[derive(Default)]
pub(crate) struct Comparison {
    /// By the present settings of either side.
    is_compacted: bool,
    source_has_gap: bool,
    /// The source's next offset, if no gap follows.
    source_offset: Offset,
    /// The first record that one side lacks, which is a fault unless the topic was compacted.
    first_lack: Option<String>,
    equal: u64,
    unmatched: Unmatched,
}

impl Comparison {
    pub fn new(start_offset: Offset) -> Self {
        Self {
            source_offset: start_offset,
            ..Self::default()
        }
    }

    pub fn of_compacted() -> Self {
        Self {
            is_compacted: true,
            ..Self::default()
        }
    }

    /// Takes a record of the source without a comparison.
    pub fn pass(&mut self, source: &Item) {
        self.source_has_gap |= source.offset > self.source_offset;
        self.source_offset = source.offset.saturating_add(1);
    }

    /// Takes the records of both sides at the next offset that either has.
    pub fn add(&mut self, source: Option<Item>, mirror: Option<Item>) -> Result<(), String> {
        if let Some(item) = &source {
            self.pass(item);
        }
        match (source, mirror) {
            (Some(theirs), Some(own)) if theirs == own => {
                self.equal += 1;
                if own.is_visible {
                    self.unmatched.remove(&own.key);
                }
                Ok(())
            }
            (Some(item), Some(_)) => {
                self.check_lack()?;
                Err(format!("the records at offset {} differ", item.offset))
            }
            (Some(item), None) => self.add_lacked("mirror", &item),
            (None, Some(item)) => self.add_lacked("source", &item),
            (None, None) => Ok(()),
        }
    }

    /// Returns the number of equal records, too. The source's batches have covered the offsets below
    /// `source_end_offset`.
    pub fn finish(mut self, source_end_offset: Offset) -> Result<(u64, Unmatched), String> {
        self.source_has_gap |= source_end_offset > self.source_offset;
        self.check_lack()?;
        Ok((self.equal, self.unmatched))
    }

    fn add_lacked(&mut self, side: &str, item: &Item) -> Result<(), String> {
        let lack = || format!("the {side} lacks the record at offset {}", item.offset);
        if item.key.is_none() && !self.is_compacted {
            self.check_lack()?;
            return Err(lack());
        }
        self.first_lack.get_or_insert_with(lack);
        if item.is_visible && item.is_tombstone {
            self.unmatched.remove(&item.key);
        } else if item.is_visible {
            self.unmatched.insert(item.key, item.offset);
        }
        if self.unmatched.len() > MAX_UNMATCHED_KEYS {
            self.check_lack()?;
            return Err("the two sides are compacted too differently for a comparison".into());
        }
        Ok(())
    }

    fn check_lack(&self) -> Result<(), String> {
        match &self.first_lack {
            Some(lack) if !self.is_compacted && !self.source_has_gap => Err(lack.clone()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is a key, `?` a record without one, and `.` a gap, and `-` an offset that was not read.
    fn compare(mut comparison: Comparison, source: &str, mirror: &str) -> String {
        let item = |offset, key: u8| {
            (!b".-".contains(&key)).then_some(Item {
                offset,
                key: (key != b'?').then_some(key.into()),
                content: 0,
                is_visible: true,
                is_tombstone: false,
            })
        };
        let added = (0..)
            .zip(source.bytes().zip(mirror.bytes()))
            .try_for_each(|(at, (theirs, own))| comparison.add(item(at, theirs), item(at, own)));
        let end_offset = source.trim_end_matches('-').len() as Offset;
        match added.and_then(|()| comparison.finish(end_offset)) {
            Ok((equal, unmatched)) => format!("{equal} equal, {} unmatched", unmatched.len()),
            Err(fault) => fault,
        }
    }

    #[test]
    fn only_compaction_excuses_a_missing_record() {
        for (source, mirror, expected) in [
            (".aa", "aaa", "2 equal, 0 unmatched"),
            ("aa.b", ".abb", "2 equal, 0 unmatched"),
            (".b", "ab", "1 equal, 1 unmatched"),
            ("aaa", ".aa", "the mirror lacks the record at offset 0"),
            ("aab", ".ac", "the mirror lacks the record at offset 0"),
            ("a.", "aa", "1 equal, 1 unmatched"),
            ("a-", "aa", "the source lacks the record at offset 1"),
            (".?", "??", "the source lacks the record at offset 0"),
            ("ab", "ac", "the records at offset 1 differ"),
        ] {
            assert_eq!(
                compare(Comparison::new(0), source, mirror),
                expected,
                "{source}"
            );
        }
        let compacted = compare(Comparison::of_compacted(), "aaa", ".aa");
        assert_eq!(compacted, "2 equal, 0 unmatched");
    }
}
