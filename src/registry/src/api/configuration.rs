//! The routes `/config` and `/mode`, for the registry and for each subject.

use serde_json::{Value, json};
use strandline_types::acl::AclOperation;

use super::route::SettingKind;
use super::{Context, Request, Result};
use crate::definition::{Fields, take};
use crate::error::RegistryError;
use crate::record::{Key, Record, Scope};
use crate::settings::{Level, Mode, by_name};
use crate::state::Registry;

pub(super) struct Setting {
    scope: Scope,
    action: Action,
}

enum Action {
    Config {
        level: Option<Level>,
        normalizes: Option<bool>,
    },
    Mode {
        mode: Mode,
        is_forced: bool,
    },
    Remove(SettingKind),
}

pub(super) fn read(
    request: &Request,
    kind: SettingKind,
    subject: Option<&str>,
    registry: &Registry,
) -> Result<Value> {
    let own_only = subject.filter(|_| !request.flag("defaultToGlobal"));
    match (kind, own_only) {
        (SettingKind::Config, None) => Ok(registry.config(subject).into()),
        (SettingKind::Config, Some(name)) => {
            let own = Some(registry.own_config(subject)).filter(|own| !own.is_empty());
            own.map(Into::into).ok_or_else(|| not_set(kind, name))
        }
        (SettingKind::Mode, Some(name)) if registry.own_mode(subject).is_none() => {
            Err(not_set(kind, name))
        }
        (SettingKind::Mode, _) => Ok(json!({"mode": registry.mode(subject)})),
    }
}

fn not_set(kind: SettingKind, subject: &str) -> RegistryError {
    let (code, name) = match kind {
        SettingKind::Config => (40408, "compatibility"),
        SettingKind::Mode => (40409, "mode"),
    };
    RegistryError::new(
        code,
        format!("Subject '{subject}' does not have subject-level {name} configured"),
    )
}

pub(super) fn require_writable(registry: &Registry, subject: Option<&str>) -> Result<()> {
    if registry.mode(subject).is_read_only() {
        let name = subject.map_or("The registry".into(), |subject| {
            format!("Subject {subject}")
        });
        return Err(RegistryError::not_permitted(format!(
            "{name} is in read-only mode"
        )));
    }
    Ok(())
}

pub(super) fn config_record(scope: &Scope, mut fields: Fields) -> Record {
    fields.extend(
        scope
            .as_ref()
            .map(|subject| ("subject".into(), json!(subject))),
    );
    Key::Config(scope.clone()).with(fields)
}

impl Setting {
    pub fn of(
        request: &Request,
        kind: SettingKind,
        scope: &Scope,
        context: Context,
    ) -> Result<Self> {
        let mut fields = request.fields()?;
        let action = match kind {
            SettingKind::Config => {
                let invalid = || {
                    RegistryError::new(
                        42203,
                        "Invalid compatibility level. Valid values are NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE and FULL_TRANSITIVE.",
                    )
                };
                let mut name = |key| take::<String>(&mut fields, key).map_err(|_| invalid());
                let name = name("compatibility")?.or(name("compatibilityLevel")?);
                let level = name
                    .map(|name| by_name(&name).ok_or_else(invalid))
                    .transpose()?;
                let normalizes =
                    take(&mut fields, "normalize").map_err(RegistryError::invalid_request)?;
                // A setting that is accepted must take effect.
                if let Some((other, _)) = fields
                    .iter()
                    .find(|(_, value)| !value.is_null() && **value != false)
                {
                    let reason = format!(
                        "The setting {other} is not supported; only compatibility and normalize are."
                    );
                    return Err(RegistryError::invalid_request(reason));
                } else if level.is_none() && normalizes.is_none() {
                    return Err(invalid());
                }
                Action::Config { level, normalizes }
            }
            SettingKind::Mode => {
                let mode = fields.get("mode").and_then(Value::as_str).and_then(by_name);
                let invalid = "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";
                let mode = mode.ok_or_else(|| RegistryError::new(42204, invalid))?;
                if mode == Mode::Import {
                    context.require(AclOperation::Alter, None)?;
                }
                Action::Mode {
                    mode,
                    is_forced: request.flag("force"),
                }
            }
        };
        Ok(Self {
            scope: scope.clone(),
            action,
        })
    }

    pub fn removal(kind: SettingKind, scope: &Scope) -> Self {
        Self {
            scope: scope.clone(),
            action: Action::Remove(kind),
        }
    }

    /// An operator must be able to stop the changes of a full registry. A leader still loads a state of
    /// twice the limit.
    pub fn limit(&self, registry: &Registry, max_bytes: usize) -> usize {
        match self.scope.as_deref() {
            None => usize::MAX,
            Some(subject) if registry.versions(subject).next().is_none() => max_bytes,
            Some(_) => max_bytes.saturating_add(max_bytes / 2),
        }
    }

    pub fn finish(&self, registry: &Registry) -> Result<(Vec<Record>, Value)> {
        let subject = self.scope.as_deref();
        let is_config = matches!(
            self.action,
            Action::Config { .. } | Action::Remove(SettingKind::Config)
        );
        if is_config {
            require_writable(registry, subject)?;
        }
        match self.action {
            Action::Config { level, normalizes } => {
                let normalize = normalizes.map(|value| ("normalize".to_owned(), json!(value)));
                let mut stored = registry.own_config(subject);
                stored.extend(normalize.clone());
                // Karapace needs a level in every record.
                let level_now = || {
                    registry
                        .config(subject)
                        .remove("compatibilityLevel")
                        .unwrap_or_default()
                };
                stored.insert(
                    "compatibilityLevel".into(),
                    level.map_or_else(level_now, |level| json!(level)),
                );
                let response = level
                    .map(|level| ("compatibility".to_owned(), json!(level)))
                    .into_iter();
                Ok((
                    vec![config_record(&self.scope, stored)],
                    response.chain(normalize).collect::<Fields>().into(),
                ))
            }
            Action::Mode { mode, is_forced } => {
                let begins_import = mode == Mode::Import && registry.mode(subject) != mode;
                if begins_import
                    && !is_forced
                    && registry
                        .versions_in(subject)
                        .any(|version| !version.is_deleted)
                {
                    return Err(RegistryError::not_permitted(
                        "The import mode needs an empty registry or subject, or force=true.",
                    ));
                }
                let record =
                    Key::Mode(self.scope.clone()).with(json!({"subject": subject, "mode": mode}));
                Ok((vec![record], json!({"mode": mode})))
            }
            Action::Remove(kind) => {
                let (key, is_set, before) = match kind {
                    SettingKind::Config => {
                        let is_set = !registry.own_config(subject).is_empty();
                        (
                            Key::Config(self.scope.clone()),
                            is_set,
                            registry.config(subject).into(),
                        )
                    }
                    SettingKind::Mode => {
                        let before = json!({"mode": registry.mode(subject)});
                        (
                            Key::Mode(self.scope.clone()),
                            registry.own_mode(subject).is_some(),
                            before,
                        )
                    }
                };
                match subject {
                    _ if is_set => Ok((registry.tombstones(&key), before)),
                    Some(subject) => Err(RegistryError::no_subject(subject)),
                    None => Ok((Vec::new(), before)),
                }
            }
        }
    }
}
