//! Compares the schemas that another registry has stored under one id. Two writers of that registry
//! may have given an id to two schemas, which no later registry can undo.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::definition::{Definition, PROTOBUF};
use crate::json_text::without_white_space;
use crate::schema::Budget;
use crate::state::{Registry, Stored, Version};

impl Registry {
    /// Whether the id names two schemas. Such an id is given to no further version.
    pub(super) fn is_ambiguous(&self, id: i32) -> bool {
        self.with_id(id)
            .any(|version| self.differs_from_first(version))
    }

    /// Visits every version.
    pub(super) fn ambiguous_ids(&self) -> BTreeSet<i32> {
        let all = self.versions_in(None);
        let differing = all.filter(|version| self.differs_from_first(version));
        differing.map(|version| version.id).collect()
    }

    fn differs_from_first(&self, version: &Version) -> bool {
        self.with_id(version.id).next().is_some_and(|first| {
            !Arc::ptr_eq(&first.schema, &version.schema)
                && !is_same(&first.schema, &version.schema, self)
        })
    }
}

pub(super) fn is_same(one: &Stored, other: &Stored, registry: &Registry) -> bool {
    let compact = |definition: &Definition| Definition {
        text: match definition.schema_type.as_str() {
            PROTOBUF => definition.text.trim().to_owned(),
            _ => without_white_space(&definition.text),
        },
        ..definition.clone()
    };
    // Another registry may have sorted the keys, or printed the text again.
    let meaning = |stored: &Stored| {
        let content = stored.fingerprints(registry, &mut Budget::default())?.plain;
        Some(stored.definition.hash_with(content.as_bytes()))
    };
    let is_equivalent = || meaning(one).is_some_and(|one| meaning(other) == Some(one));
    compact(&one.definition) == compact(&other.definition)
        || strandline_decode::on_large_stack(is_equivalent).unwrap_or(false)
}
