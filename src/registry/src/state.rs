//! The state of a registry: a replay of its topic. A clone is a snapshot, and costs nothing.

use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::definition::{Definition, Fields, Opaque, take, take_required};
use crate::record::{Key, Record, Scope};
use crate::settings::{Level, Mode};

/// The memory of a version's entries in all tables, beside its texts.
const VERSION_BYTES: usize = 600;
const ENTRY_BYTES: usize = 150;

/// A subject and the number of one of its versions.
pub(crate) type Place = (Arc<str>, i32);

#[derive(Debug)]
pub(crate) struct Stored {
    pub definition: Definition,
    pub guid: Uuid,
    /// Known once the schema has been parsed. `None` if it is invalid.
    pub fingerprints: OnceLock<Option<crate::schema::Fingerprints>>,
    pub outline: OnceLock<Option<Uuid>>,
}

impl Stored {
    pub fn new(definition: Definition, guid: Option<Uuid>) -> Self {
        Self {
            guid: guid.unwrap_or_else(|| definition.verbatim_hash()),
            definition,
            fingerprints: OnceLock::new(),
            outline: OnceLock::new(),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub id: i32,
    pub is_deleted: bool,
    pub schema: Arc<Stored>,
    /// The fields of its record that only another registry knows.
    pub unknown: Option<Opaque>,
}

impl Version {
    /// From the value of a record, or from a response of another registry.
    pub fn decode(mut fields: Fields) -> Result<Self, crate::error::Invalid> {
        let definition = Definition::take_from(&mut fields)?;
        let guid = take(&mut fields, "guid").unwrap_or_default();
        Ok(Self {
            subject: take_required(&mut fields, "subject")?,
            number: take_required(&mut fields, "version")?,
            id: take_required(&mut fields, "id")?,
            is_deleted: take(&mut fields, "deleted")?.unwrap_or(false),
            schema: Arc::new(Stored::new(definition, guid)),
            unknown: Opaque::of(&fields.into()),
        })
    }

    pub fn place(&self) -> Place {
        (self.subject.clone(), self.number)
    }

    pub fn key(&self) -> Key {
        Key::Schema(self.subject.clone(), self.number)
    }

    /// As a response has them.
    pub fn fields(&self) -> Fields {
        let mut fields = self.schema.definition.fields();
        fields.insert("subject".into(), json!(self.subject));
        fields.insert("version".into(), json!(self.number));
        fields.insert("id".into(), json!(self.id));
        fields.insert("guid".into(), json!(self.schema.guid));
        if self.is_deleted {
            fields.insert("deleted".into(), json!(true));
        }
        fields
    }

    pub fn record(&self) -> Record {
        let mut fields = object(self.unknown.as_ref());
        fields.insert("deleted".into(), json!(false));
        fields.extend(self.fields());
        self.key().with(fields)
    }

    pub fn bytes(&self) -> usize {
        VERSION_BYTES
            + self.subject.len()
            + self.schema.definition.bytes()
            + Opaque::text(self.unknown.as_ref()).len()
    }
}

fn object(opaque: Option<&Opaque>) -> Fields {
    match opaque.map(Opaque::value) {
        Some(Value::Object(fields)) => fields,
        _ => Fields::new(),
    }
}

#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct Registry {
    versions: OrdMap<Place, Version>,
    /// Each id with the versions that have it.
    uses: OrdSet<(i32, Place)>,
    /// Each version with the versions that refer to it.
    referrers: OrdSet<(Place, Place)>,
    /// Also of permanently deleted ids.
    guids: OrdSet<(Uuid, i32)>,
    deleted_ids: OrdMap<i32, Uuid>,
    configs: OrdMap<Scope, Opaque>,
    modes: OrdMap<Scope, Mode>,
    /// Keys that another registry has spelled differently. Each needs a tombstone of its own.
    spellings: OrdSet<(Key, Arc<[u8]>)>,
    highest_id: i32,
    bytes: usize,
    skipped_records: u64,
}

impl Registry {
    /// Replays one record. A record that is not understood is counted and skipped.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.try_apply(key, value).is_none() {
            self.skipped_records += 1;
        }
    }

    /// The highest id of any record, also of one that was deleted since.
    pub fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// An estimate of the state's memory.
    pub fn bytes(&self) -> usize {
        self.bytes + ENTRY_BYTES * self.deleted_ids.len()
    }

    pub fn skipped_records(&self) -> u64 {
        self.skipped_records
    }

    fn try_apply(&mut self, key_bytes: &[u8], value: Option<&[u8]>) -> Option<()> {
        let key = Key::decode(key_bytes)?;
        if key == Key::Noop {
            return Some(());
        }
        let value = value.filter(|value| !value.is_empty());
        let value: Option<Fields> = value.map_or(Ok(None), serde_json::from_slice).ok()?;
        let is_tombstone = value.is_none();
        match (key.clone(), value) {
            (Key::Schema(subject, number), Some(fields)) => {
                let version = Version::decode(fields).ok()?;
                self.insert(Version {
                    subject,
                    number,
                    ..version
                });
            }
            (Key::Schema(subject, number), None) => self.remove(&(subject, number)),
            (Key::Config(scope), fields) => self.set_config(scope, fields),
            (Key::Mode(scope), Some(mut fields)) => {
                self.set_mode(scope, Some(take(&mut fields, "mode").ok()??));
            }
            (Key::Mode(scope), None) => self.set_mode(scope, None),
            (Key::DeleteSubject(subject), Some(mut fields)) => {
                self.mark_deleted(&subject, take(&mut fields, "version").ok()??);
            }
            (Key::ClearSubject(scope), Some(_)) => {
                let cleared = self.versions_in(scope.as_deref());
                let cleared: Vec<_> = cleared
                    .filter(|v| v.is_deleted)
                    .map(Version::place)
                    .collect();
                cleared.iter().for_each(|place| self.remove(place));
            }
            (Key::DeletedId(id), Some(mut fields)) => {
                let guid = take(&mut fields, "guid").ok()??;
                self.deleted_ids.insert(id, guid);
                self.guids.insert((guid, id));
                self.highest_id = self.highest_id.max(id);
            }
            _ => {}
        }
        if key.encode() != key_bytes {
            let bytes = ENTRY_BYTES + 2 * key_bytes.len();
            let spelling = (key, key_bytes.into());
            if is_tombstone {
                self.bytes -= self.spellings.remove(&spelling).map_or(0, |_| bytes);
            } else if self.spellings.insert(spelling).is_none() {
                self.bytes += bytes;
            }
        }
        Some(())
    }

    fn insert(&mut self, mut version: Version) {
        let place = version.place();
        self.remove(&place);
        if let Some(other) = self.with_id(version.id).next()
            && other.schema.guid == version.schema.guid
            && other.schema.definition == version.schema.definition
        {
            version.schema = other.schema.clone();
        }
        for reference in &version.schema.definition.references {
            let target = (reference.subject.as_str().into(), reference.version);
            self.referrers.insert((target, place.clone()));
        }
        self.uses.insert((version.id, place.clone()));
        self.guids.insert((version.schema.guid, version.id));
        self.highest_id = self.highest_id.max(version.id);
        self.bytes += version.bytes();
        self.versions.insert(place, version);
    }

    fn remove(&mut self, place: &Place) {
        let Some(version) = self.versions.remove(place) else {
            return;
        };
        for reference in &version.schema.definition.references {
            let target = (reference.subject.as_str().into(), reference.version);
            self.referrers.remove(&(target, place.clone()));
        }
        self.uses.remove(&(version.id, place.clone()));
        let guid = version.schema.guid;
        if self.deleted_id(version.id) != Some(guid)
            && !self.with_id(version.id).any(|v| v.schema.guid == guid)
        {
            self.guids.remove(&(guid, version.id));
        }
        self.bytes -= version.bytes();
    }

    fn mark_deleted(&mut self, subject: &str, last: i32) {
        let marked = self.live_versions(subject).filter(|v| v.number <= last);
        for place in marked.map(Version::place).collect::<Vec<_>>() {
            if let Some(version) = self.versions.get_mut(&place) {
                version.is_deleted = true;
            }
        }
    }

    fn set_mode(&mut self, scope: Scope, mode: Option<Mode>) {
        let bytes = ENTRY_BYTES + scope.as_deref().map_or(0, str::len);
        self.bytes -= self.modes.remove(&scope).map_or(0, |_| bytes);
        if let Some(mode) = mode {
            self.bytes += bytes;
            self.modes.insert(scope, mode);
        }
    }

    fn set_config(&mut self, scope: Scope, fields: Option<Fields>) {
        let bytes = |config: &Opaque| {
            ENTRY_BYTES + scope.as_deref().map_or(0, str::len) + Opaque::text(Some(config)).len()
        };
        let mut fields = fields.unwrap_or_default();
        fields.retain(|name, value| name != "subject" && !value.is_null());
        self.bytes -= self.configs.remove(&scope).as_ref().map_or(0, bytes);
        if let Some(config) = Opaque::of(&fields.into()) {
            self.bytes += bytes(&config);
            self.configs.insert(scope, config);
        }
    }

    /// The records that remove a key in all its spellings.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let spellings = self
            .spellings
            .range((key.clone(), Arc::<[u8]>::default())..);
        let spellings = spellings.take_while(|(of, _)| of == key);
        let keys = spellings.map(|(_, bytes)| bytes.to_vec());
        let keys = keys.chain([key.encode()]);
        keys.map(|key| Record { key, value: None }).collect()
    }

    /// In ascending order, with those that are marked as deleted.
    pub(crate) fn versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        let subject: Arc<str> = subject.into();
        let range = (subject.clone(), i32::MIN)..=(subject, i32::MAX);
        self.versions.range(range).map(|(_, version)| version)
    }

    pub(crate) fn live_versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        self.versions(subject).filter(|version| !version.is_deleted)
    }

    pub(crate) fn versions_in(
        &self,
        subject: Option<&str>,
    ) -> Box<dyn Iterator<Item = &Version> + '_> {
        match subject {
            Some(subject) => Box::new(self.versions(subject)),
            None => Box::new(self.versions.values()),
        }
    }

    /// Of all subjects that begin with `prefix`.
    pub(crate) fn versions_from<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Version> {
        let all = self.versions.range((Arc::<str>::from(prefix), i32::MIN)..);
        all.map(|(_, version)| version)
            .take_while(move |version| version.subject.starts_with(prefix))
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.versions.get(&(subject.into(), number))
    }

    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = &Version> {
        let uses = self.uses.range((id, (Arc::<str>::default(), i32::MIN))..);
        uses.take_while(move |(of, _)| *of == id)
            .filter_map(|(_, place)| self.versions.get(place))
    }

    /// An id that still has a version comes first. Another registry may have given a deleted id to
    /// another schema.
    pub(crate) fn ids_of(&self, guid: Uuid) -> Vec<i32> {
        let ids = self.guids.range((guid, i32::MIN)..=(guid, i32::MAX));
        let is_own = |id: &i32| {
            let mut versions = self.with_id(*id).peekable();
            versions.peek().is_none() || versions.any(|version| version.schema.guid == guid)
        };
        let mut ids: Vec<_> = ids.map(|(_, id)| *id).filter(is_own).collect();
        ids.sort_by_key(|id| self.with_id(*id).next().is_none());
        ids
    }

    pub(crate) fn id_of(&self, guid: Uuid) -> Option<i32> {
        self.ids_of(guid).first().copied()
    }

    /// A version of the subject that has the id.
    pub(crate) fn with_id_in(&self, id: i32, subject: &str) -> Option<&Version> {
        let subject: Arc<str> = subject.into();
        let range = (id, (subject.clone(), i32::MIN))..=(id, (subject, i32::MAX));
        let (_, place) = self.uses.range(range).next()?;
        self.versions.get(place)
    }

    /// The GUID of the schema that had an id before its permanent deletion.
    pub(crate) fn deleted_id(&self, id: i32) -> Option<Uuid> {
        self.deleted_ids.get(&id).copied()
    }

    pub(crate) fn referrers(&self, version: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        let place = version.place();
        let all = self
            .referrers
            .range((place.clone(), (Arc::<str>::default(), i32::MIN))..);
        all.take_while(move |(target, _)| *target == place)
            .filter_map(|(_, referrer)| self.versions.get(referrer))
    }

    /// The settings of exactly this scope. Empty if it has none.
    pub(crate) fn own_config(&self, subject: Option<&str>) -> Fields {
        object(self.configs.get(&subject.map(Into::into)))
    }

    /// The subject's settings over the global ones. Always has a level.
    pub(crate) fn config(&self, subject: Option<&str>) -> Fields {
        let mut config =
            Fields::from_iter([("compatibilityLevel".into(), json!(Level::default()))]);
        config.extend(self.own_config(None));
        config.extend(self.own_config(subject));
        config
    }

    pub(crate) fn level(&self, subject: &str) -> Level {
        let level = take(&mut self.config(Some(subject)), "compatibilityLevel");
        level.ok().flatten().unwrap_or_default()
    }

    pub(crate) fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(Into::into)).copied()
    }

    pub(crate) fn mode(&self, subject: Option<&str>) -> Mode {
        match self.own_mode(None).unwrap_or_default() {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            global => self.own_mode(subject).unwrap_or(global),
        }
    }
}
