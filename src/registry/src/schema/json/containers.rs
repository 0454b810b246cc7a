//! Compares the properties of objects and the items of arrays.
//!
//! An object is *open* unless `additionalProperties` restricts it. An open writer may have used any
//! name with any value, so a reader cannot give that name a type later.

use std::collections::HashSet;
use std::collections::hash_map::Entry;

use super::Node;
use super::comparison::{Comparison, Failure, Verdict, below, has_applicators, require};
use super::pattern::Pattern;
use super::writer::Case;
use crate::schema::Invalid;

impl<'a> Comparison<'a, '_> {
    pub fn has_required(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        let written = self.names(case.get("required"))?;
        for name in reader
            .list("required")
            .filter_map(|name| name.value.as_str())
        {
            self.budget.spend_on(name)?;
            let default = reader
                .get("properties")
                .and_then(|all| all.get(name)?.get("default"));
            require(written.contains(name) || default.is_some(), || {
                format!(
                    "the reader requires the property {name}, which has no default and which the writer may omit"
                )
            })?;
        }
        Ok(())
    }

    pub fn accepts_properties(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        for (name, schema) in reader.entries("properties") {
            let written = self.schemas_for(name, case)?;
            let verdict = match self.accepts(schema, &written) {
                Err(Failure::Incompatible(..)) if written.is_empty() => require(false, || {
                    "the reader restricts a property that the writer's open content model allows with any value; \
                     see \"additionalProperties\"".into()
                }),
                verdict => verdict,
            };
            below(name, verdict)?;
        }
        Ok(())
    }

    pub fn accepts_patterns(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        for (pattern, schema) in reader.entries("patternProperties") {
            self.budget.spend(case.parts.len())?;
            let same: Vec<_> = case
                .get("patternProperties")
                .filter_map(|all| all.get(pattern))
                .collect();
            if !same.is_empty() {
                below(pattern, self.accepts(schema, &same))?;
                continue;
            }
            for (name, _) in case
                .parts
                .iter()
                .flat_map(|part| part.entries("properties"))
            {
                if self.matches(pattern, name)? != Some(false) {
                    let written = self.schemas_for(name, case)?;
                    below(name, self.accepts(schema, &written))?;
                }
            }
            // Any other pattern may match the same names.
            for (_, written) in case
                .parts
                .iter()
                .flat_map(|part| part.entries("patternProperties"))
            {
                below(pattern, self.accepts(schema, &[written]))?;
            }
            below(pattern, self.accepts(schema, &schemas_for_others(case)))?;
        }
        Ok(())
    }

    /// `others` applies to the properties that `reader` does not name.
    pub fn accepts_others(
        &mut self,
        reader: Node<'a>,
        others: Node<'a>,
        case: &Case<'a>,
    ) -> Verdict {
        if others.value == true {
            return Ok(());
        }
        for part in &case.parts {
            for (name, _) in part.entries("properties") {
                if self.declared_for(name, reader)?.is_empty() {
                    let written = self.schemas_for(name, case)?;
                    below(name, self.accepts(others, &written))?;
                }
            }
            for (pattern, written) in part.entries("patternProperties") {
                self.budget.spend_on(pattern)?;
                if reader
                    .get("patternProperties")
                    .and_then(|all| all.get(pattern))
                    .is_none()
                {
                    below(pattern, self.accepts(others, &[written]))?;
                }
            }
        }
        below(
            "additionalProperties",
            self.accepts(others, &schemas_for_others(case)),
        )
    }

    pub fn has_dependencies(
        &mut self,
        reader: Node<'a>,
        keyword: &str,
        case: &Case<'a>,
    ) -> Verdict {
        for (name, dependency) in reader.entries(keyword) {
            self.budget.spend(case.parts.len())?;
            let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
            let written = keywords
                .into_iter()
                .flat_map(|k| case.get(k))
                .filter_map(|all| all.get(name));
            let (lists, schemas): (Vec<_>, Vec<_>) = written.partition(|one| one.value.is_array());
            if dependency.value.is_array() {
                let written = self.names(lists.into_iter().chain(case.get("required")))?;
                require(self.names([dependency])?.is_subset(&written), || {
                    format!("the reader's \"{keyword}\" requires more beside the property {name}")
                })?;
            } else {
                let parts: Vec<_> = case.parts.iter().copied().chain(schemas).collect();
                below(keyword, self.accepts(dependency, &parts))?;
            }
        }
        Ok(())
    }

    pub fn accepts_items(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        let own = Items::of(reader);
        let written: Vec<_> = case.parts.iter().map(|part| Items::of(*part)).collect();
        let lengths = written.iter().chain([&own]).map(|items| items.first.len());
        let longest = lengths.max().unwrap_or(0);
        self.budget.spend((longest + 1) * case.parts.len().max(1))?;
        let max_items = case
            .get("maxItems")
            .filter_map(|limit| limit.value.as_u64())
            .min();
        for position in
            (0..=longest).take_while(|at| max_items.is_none_or(|max| (*at as u64) < max))
        {
            let written: Vec<_> = written
                .iter()
                .filter_map(|items| items.at(position))
                .collect();
            if let Some(schema) = own.at(position) {
                below("items", self.accepts(schema, &written))?;
            }
        }
        Ok(())
    }

    /// The writer's schemas for the value of a property. Empty if any value is allowed.
    fn schemas_for(&mut self, name: &str, case: &Case<'a>) -> Result<Vec<Node<'a>>, Invalid> {
        let mut schemas = Vec::new();
        for part in &case.parts {
            let declared = self.declared_for(name, *part)?;
            let mut is_other = declared.is_empty();
            for (pattern, _) in part.entries("patternProperties") {
                is_other = is_other && self.matches(pattern, name)?.is_some();
            }
            schemas.extend(schema_for_others(*part).filter(|_| is_other));
            schemas.extend(declared);
        }
        Ok(schemas)
    }

    fn declared_for(&mut self, name: &str, schema: Node<'a>) -> Result<Vec<Node<'a>>, Invalid> {
        self.budget.spend_on(name)?;
        let mut schemas = Vec::from_iter(schema.get("properties").and_then(|all| all.get(name)));
        for (pattern, matched) in schema.entries("patternProperties") {
            if self.matches(pattern, name)? == Some(true) {
                schemas.push(matched);
            }
        }
        Ok(schemas)
    }

    /// `None` for a pattern that the linear-time engine rejects.
    fn matches(&mut self, pattern: &'a str, name: &str) -> Result<Option<bool>, Invalid> {
        self.budget.spend_on(pattern)?;
        let compiled = match self.patterns.entry(pattern) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(Pattern::compile(pattern, self.budget)?),
        };
        compiled
            .as_ref()
            .map(|pattern| pattern.is_match(name, self.budget))
            .transpose()
    }

    fn names(
        &mut self,
        lists: impl IntoIterator<Item = Node<'a>>,
    ) -> Result<HashSet<&'a str>, Invalid> {
        let names = lists
            .into_iter()
            .filter_map(|list| list.value.as_array())
            .flatten();
        let names = names.filter_map(|name| name.as_str());
        names
            .map(|name| self.budget.spend_on(name).map(|()| name))
            .collect()
    }
}

fn schema_for_others(schema: Node<'_>) -> Option<Node<'_>> {
    let unevaluated = || {
        schema
            .get("unevaluatedProperties")
            .filter(|_| !has_applicators(schema))
    };
    schema.get("additionalProperties").or_else(unevaluated)
}

fn schemas_for_others<'a>(case: &Case<'a>) -> Vec<Node<'a>> {
    case.parts
        .iter()
        .filter_map(|part| schema_for_others(*part))
        .collect()
}

/// The schemas of an array's first items, and of all others, in the spelling of any draft.
struct Items<'a> {
    first: Vec<Node<'a>>,
    rest: Option<Node<'a>>,
}

impl<'a> Items<'a> {
    fn of(schema: Node<'a>) -> Self {
        let is_tuple = schema
            .get("items")
            .is_some_and(|items| items.value.is_array());
        let [first, rest] = if is_tuple {
            ["items", "additionalItems"]
        } else {
            ["prefixItems", "items"]
        };
        let unevaluated = || {
            schema
                .get("unevaluatedItems")
                .filter(|_| !has_applicators(schema))
        };
        Self {
            first: schema.list(first).collect(),
            rest: schema.get(rest).or_else(unevaluated),
        }
    }

    fn at(&self, position: usize) -> Option<Node<'a>> {
        self.first.get(position).copied().or(self.rest)
    }
}
