//! Resolves the names of types by Protobuf's scoping rules, and checks a file's declarations.
//! A full name begins with a dot.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::descriptor::{EnumType, Field, File, MAX_FIELD_NUMBER, MessageType, Type};
use super::{DESCRIPTOR_PROTO, WELL_KNOWN};
use crate::schema::{Budget, Invalid};

const MAX_NAME_BYTES: usize = 512;

/// The full names of all types so far.
#[derive(Clone, Default)]
pub(super) struct Linker {
    types: HashMap<String, Type>,
}

impl Linker {
    /// A type of an earlier file may be declared again.
    pub fn declare(&mut self, file: &File, budget: &mut Budget) -> Result<(), Invalid> {
        if !file.package.is_empty() {
            file.package.split('.').try_for_each(check_identifier)?;
        }
        self.declare_in(&file.scope(), &file.messages, &file.enums, budget)
    }

    /// Declares the file's types, and replaces each name of a type with the full one.
    pub fn link(&mut self, file: &mut File, budget: &mut Budget) -> Result<(), Invalid> {
        self.declare(file, budget)?;
        let scope = file.scope();
        for service in &mut file.services {
            check_identifier(&service.name)?;
            for method in &mut service.methods {
                check_identifier(&method.name)?;
                self.resolve(&mut method.input, &scope, budget)?;
                self.resolve(&mut method.output, &scope, budget)?;
            }
        }
        self.link_in(&scope, &mut file.messages, &mut file.extensions, budget)
    }

    fn declare_in(
        &mut self,
        scope: &str,
        messages: &[MessageType],
        enums: &[EnumType],
        budget: &mut Budget,
    ) -> Result<(), Invalid> {
        let of_messages = messages
            .iter()
            .map(|message| (&message.name, Type::Message));
        let of_enums = enums
            .iter()
            .map(|enumeration| (&enumeration.name, Type::Enum));
        check_names(
            scope,
            of_messages
                .clone()
                .chain(of_enums.clone())
                .map(|(name, _)| name),
        )?;
        for (name, kind) in of_messages.chain(of_enums) {
            let full = format!("{scope}.{name}");
            budget.spend_on(&full)?;
            self.types.insert(full, kind);
        }
        for enumeration in enums {
            let scope = format!("{scope}.{}", enumeration.name);
            check_names(&scope, enumeration.values.iter().map(|value| &value.name))?;
        }
        for message in messages {
            let scope = format!("{scope}.{}", message.name);
            self.declare_in(&scope, &message.messages, &message.enums, budget)?;
        }
        Ok(())
    }

    fn link_in(
        &self,
        scope: &str,
        messages: &mut [MessageType],
        extensions: &mut [Field],
        budget: &mut Budget,
    ) -> Result<(), Invalid> {
        check_names(scope, extensions.iter().map(|extension| &extension.name))?;
        for extension in extensions {
            self.resolve(&mut extension.extendee, scope, budget)?;
            self.link_field(extension, scope, budget)?;
        }
        for message in messages {
            let scope = format!("{scope}.{}", message.name);
            check_names(&scope, message.fields.iter().map(|field| &field.name))?;
            check_names(&scope, message.oneofs.iter().map(|oneof| &oneof.name))?;
            let mut numbers = HashSet::new();
            for field in &mut message.fields {
                budget.spend(message.reserved_ranges.len())?;
                let number = field.number;
                let is_reserved = message
                    .reserved_ranges
                    .iter()
                    .any(|r| (r.start()..r.end()).contains(&number));
                if is_reserved || !numbers.insert(number) {
                    return Err(format!(
                        "the number {number} of {} is reserved or used twice",
                        shown(&scope)
                    )
                    .into());
                }
                self.link_field(field, &scope, budget)?;
            }
            self.link_in(
                &scope,
                &mut message.messages,
                &mut message.extensions,
                budget,
            )?;
        }
        Ok(())
    }

    fn link_field(
        &self,
        field: &mut Field,
        scope: &str,
        budget: &mut Budget,
    ) -> Result<(), Invalid> {
        if !(1..=MAX_FIELD_NUMBER).contains(&field.number) {
            return Err(format!("the number of the field {} is invalid", field.name).into());
        }
        if field.json_name.is_empty() {
            field.json_name = field.default_json_name();
        }
        if matches!(field.kind(), Type::Message | Type::Enum | Type::Group) {
            let kind = self.resolve(&mut field.type_name, scope, budget)?;
            if field.kind() != Type::Group {
                field.of_type = kind as i32;
            }
        }
        Ok(())
    }

    fn resolve(
        &self,
        name: &mut String,
        scope: &str,
        budget: &mut Budget,
    ) -> Result<Type, Invalid> {
        let found = find(name, scope, budget, |full| self.types.get(full).copied())?;
        let (full, kind) = found.ok_or_else(|| format!("the type {name} is not defined"))?;
        *name = full;
        Ok(kind)
    }
}

/// Tries a name in `scope`, and then in each scope around it.
pub(super) fn find<T>(
    name: &str,
    mut scope: &str,
    budget: &mut Budget,
    look_up: impl Fn(&str) -> Option<T>,
) -> Result<Option<(String, T)>, Invalid> {
    if name.starts_with('.') {
        return Ok(look_up(name).map(|found| (name.to_owned(), found)));
    }
    loop {
        let full = format!("{scope}.{name}");
        budget.spend_on(&full)?;
        if let Some(found) = look_up(&full) {
            return Ok(Some((full, found)));
        }
        let Some((outer, _)) = scope.rsplit_once('.') else {
            return Ok(None);
        };
        scope = outer;
    }
}

pub(super) fn shown(full_name: &str) -> &str {
    full_name.trim_start_matches('.')
}

fn check_names<'a>(scope: &str, names: impl Iterator<Item = &'a String>) -> Result<(), Invalid> {
    let mut seen = HashSet::new();
    for name in names {
        check_identifier(name)?;
        if scope.len() + name.len() > MAX_NAME_BYTES {
            return Err(format!("a full name is longer than {MAX_NAME_BYTES} bytes").into());
        } else if !seen.insert(name) {
            return Err(format!("{} is declared twice", shown(&format!("{scope}.{name}"))).into());
        }
    }
    Ok(())
}

fn check_identifier(name: &str) -> Result<(), Invalid> {
    let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_valid
        .then_some(())
        .ok_or_else(|| format!("the name {name:?} is invalid").into())
}

/// The declarations of linked files, by their full names.
#[derive(Default)]
pub(super) struct Types<'a> {
    pub messages: HashMap<String, &'a MessageType>,
    /// Decoding a message's options for each of its uses would take quadratic time.
    pub map_entries: std::collections::HashSet<String>,
    pub enums: HashMap<String, &'a EnumType>,
    pub extensions: HashMap<String, &'a Field>,
    /// By the extended message and the number.
    pub extension_names: HashMap<(&'a str, i32), String>,
}

impl<'a> Types<'a> {
    /// Always has the messages of options.
    pub fn of(file: &'a File, imported: &'a [Arc<File>]) -> Self {
        let mut types = Self::default();
        let others = WELL_KNOWN.get(DESCRIPTOR_PROTO).into_iter().chain(imported);
        for file in others.map(Arc::as_ref).chain([file]) {
            types.add(&file.scope(), &file.messages, &file.enums, &file.extensions);
        }
        types
    }

    fn add(
        &mut self,
        scope: &str,
        messages: &'a [MessageType],
        enums: &'a [EnumType],
        extensions: &'a [Field],
    ) {
        let full = |name: &str| format!("{scope}.{name}");
        self.enums
            .extend(enums.iter().map(|one| (full(&one.name), one)));
        for extension in extensions {
            let key = (extension.extendee.as_str(), extension.number);
            self.extension_names.insert(key, full(&extension.name));
            self.extensions.insert(full(&extension.name), extension);
        }
        for message in messages {
            self.map_entries
                .extend(message.is_map_entry().then(|| full(&message.name)));
            self.messages.insert(full(&message.name), message);
            self.add(
                &full(&message.name),
                &message.messages,
                &message.enums,
                &message.extensions,
            );
        }
    }
}
