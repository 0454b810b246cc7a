//! The schema of a request: the version that has it already, and its compatibility with others.

use strandline_decode::Schema;
use uuid::Uuid;

use super::{Context, Request, Result, route};
use crate::definition::{AVRO, Definition, Fields, JSON, PROTOBUF};
use crate::error::RegistryError;
use crate::schema::{Budget, Fingerprints, Origin, Parsed, outline};
use crate::settings::Level;
use crate::state::{Registry, Version};

const MAX_OBJECTIONS: usize = 20;
const MAX_OBJECTION_CHARACTERS: usize = 1000;

pub(super) struct Candidate {
    /// With the text to store, and with the metadata and rules that it inherits.
    pub definition: Definition,
    /// Whether the request itself has metadata, and rules.
    has_own: [bool; 2],
    parsed: Parsed,
    fingerprints: Fingerprints,
    outline: Option<Uuid>,
    normalizes: bool,
}

impl Candidate {
    /// Removes the fields of the definition from `fields`.
    pub fn of(
        request: &Request,
        fields: &mut Fields,
        subject: &str,
        origin: Origin,
        context: Context,
    ) -> Result<Self> {
        let registry = context.registry;
        let mut definition = Definition::take_from(fields).map_err(|reason| {
            RegistryError::invalid_request(format!("The request is invalid: {reason}"))
        })?;
        let schema_type = definition.schema_type.clone();
        if ![AVRO, JSON, PROTOBUF].contains(&schema_type.as_str()) {
            let reason =
                format!("The schemaType {schema_type:?} is none of AVRO, JSON and PROTOBUF.");
            return Err(RegistryError::invalid_request(reason));
        } else if definition.text.trim().is_empty() {
            return Err(RegistryError::invalid_schema("Empty schema"));
        }
        let invalid = |reason: &dyn std::fmt::Display| {
            RegistryError::invalid_schema(format!("Invalid {schema_type} schema. Error: {reason}"))
        };
        if definition.bytes() > Schema::MAX_TEXT_BYTES {
            return Err(invalid(&format!(
                "the schema is larger than {} MiB",
                Schema::MAX_TEXT_BYTES >> 20
            )));
        }
        for reference in &mut definition.references {
            reference.subject = route::subject(&reference.subject)?.to_string();
            if reference.version == -1 {
                let latest = registry.live_versions(&reference.subject).next_back();
                reference.version = latest.map_or(-1, |latest| latest.number);
            }
            let target = registry.version(&reference.subject, reference.version);
            context.require_to_read(&reference.subject, target)?;
            if origin == Origin::New && target.is_some_and(|target| target.is_deleted) {
                return Err(invalid(&format!(
                    "the reference {} names a deleted version",
                    reference.name
                )));
            }
        }
        let parsed = Parsed::of(&definition, registry, origin, &mut Budget::default())
            .map_err(|reason| invalid(&reason))?;
        definition.text = parsed.stored_text(&definition.text);
        let has_own = [definition.metadata.is_some(), definition.rule_set.is_some()];
        // A producer that registers only the text must not drop the rules that an operator has added.
        if let Some(latest) = registry.live_versions(subject).next_back() {
            let latest = &latest.schema.definition;
            definition.metadata = definition.metadata.or_else(|| latest.metadata.clone());
            definition.rule_set = definition.rule_set.or_else(|| latest.rule_set.clone());
        }
        let is_set = || {
            registry
                .config(Some(subject))
                .get("normalize")
                .is_some_and(|value| value == true)
        };
        Ok(Self {
            outline: outline(&definition),
            definition,
            has_own,
            fingerprints: parsed.fingerprints(),
            parsed,
            normalizes: request.flag("normalize") || is_set(),
        })
    }

    /// The same in every registry that has the same references.
    pub fn guid(&self) -> Uuid {
        self.definition
            .hash_with(self.fingerprints.plain.as_bytes())
    }

    /// The newest of `versions` with this schema. Metadata and rules count only if the request has them.
    pub fn find<'a>(
        &self,
        registry: &Registry,
        versions: impl DoubleEndedIterator<Item = &'a Version>,
    ) -> Result<Option<&'a Version>> {
        self.first_match(registry, versions.rev(), self.has_own)
    }

    /// The first of `versions` whose id could name this schema.
    pub fn first_equal<'a>(
        &self,
        registry: &Registry,
        versions: impl IntoIterator<Item = &'a Version>,
    ) -> Result<Option<&'a Version>> {
        self.first_match(registry, versions, [true; 2])
    }

    fn first_match<'a>(
        &self,
        registry: &Registry,
        versions: impl IntoIterator<Item = &'a Version>,
        [compares_metadata, compares_rules]: [bool; 2],
    ) -> Result<Option<&'a Version>> {
        let budget = &mut Budget::default();
        for version in versions {
            let other = &version.schema.definition;
            if budget.is_exhausted() {
                return Err(RegistryError::unavailable(RegistryError::STILL_PARSING));
            } else if (!compares_metadata || other.metadata == self.definition.metadata)
                && (!compares_rules || other.rule_set == self.definition.rule_set)
                && self.has_meaning_of(version, registry, budget)
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    fn has_meaning_of(&self, version: &Version, registry: &Registry, budget: &mut Budget) -> bool {
        let (own, other) = (&self.definition, &version.schema.definition);
        let sorted = |definition: &Definition| {
            let mut references = definition.references.clone();
            references.sort();
            references
        };
        let matches = |found: Fingerprints| {
            found.plain == self.fingerprints.plain
                || self.normalizes && found.normalized == self.fingerprints.normalized
        };
        // Of two references with one name the first counts, so their order can matter.
        let is_verbatim = || own.text == other.text && own.references == other.references;
        let mut is_equivalent = || {
            version.schema.outline() == self.outline
                && version
                    .schema
                    .fingerprints(registry, budget)
                    .is_some_and(matches)
        };
        own.schema_type == other.schema_type
            && own.references.len() == other.references.len()
            && sorted(own) == sorted(other)
            && (is_verbatim() || is_equivalent())
    }

    /// The reasons why this schema may not follow the `earlier` versions.
    pub fn objections(
        &self,
        registry: &Registry,
        level: Level,
        earlier: &[&Version],
    ) -> Result<Vec<String>> {
        let mut objections = Vec::new();
        let budget = &mut Budget::default();
        for version in earlier.iter().filter(|_| level != Level::None) {
            let number = version.number;
            let found = match self.objections_to(version, registry, level, budget) {
                Ok(found) => found,
                Err(reason) if budget.is_exhausted() => {
                    return Err(RegistryError::invalid_schema(format!(
                        "The check against version {number} has stopped: {reason}"
                    )));
                }
                Err(reason) => vec![format!("Version {number} cannot be compared: {reason}")],
            };
            let short = |objection: String| {
                objection
                    .chars()
                    .take(MAX_OBJECTION_CHARACTERS)
                    .collect::<String>()
            };
            objections.extend(found.into_iter().map(short));
            if objections.len() >= MAX_OBJECTIONS {
                break;
            }
        }
        Ok(objections)
    }

    fn objections_to(
        &self,
        version: &Version,
        registry: &Registry,
        level: Level,
        budget: &mut Budget,
    ) -> std::result::Result<Vec<String>, crate::error::Invalid> {
        let earlier = Parsed::of(&version.schema.definition, registry, Origin::Stored, budget)?;
        let number = version.number;
        let mut objections = Vec::new();
        if level.is_backward() {
            let found = self.parsed.objections_to(&earlier, budget)?.into_iter();
            objections.extend(found.map(|reason| {
                format!("The new schema cannot read the data of version {number}: {reason}")
            }));
        }
        if level.is_forward() {
            let found = earlier.objections_to(&self.parsed, budget)?.into_iter();
            objections.extend(found.map(|reason| {
                format!("Version {number} cannot read the data of the new schema: {reason}")
            }));
        }
        Ok(objections)
    }
}
