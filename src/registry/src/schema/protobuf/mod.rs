//! Protobuf schemas, as text or as the Base64 of a descriptor. A descriptor is printed as text
//! first, so both forms of one schema have one identity.
//!
//! `prost-reflect` would link the files, but panics on some invalid ones (ADR 81).

mod comparison;
mod descriptor;
mod linker;
mod option_syntax;
mod options;
mod printer;

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::DescriptorPool;
use strandline_decode::proto_source;

pub(super) use self::comparison::compare;
use self::descriptor::{File, MessageType};
use self::linker::{Linker, Types};
use super::{Budget, Import, Invalid, in_import};

const DESCRIPTOR_PROTO: &str = "google/protobuf/descriptor.proto";

/// Google's well-known types, whose names are resolved already.
static WELL_KNOWN: LazyLock<BTreeMap<String, Arc<File>>> = LazyLock::new(|| {
    let pool = DescriptorPool::global();
    let files = pool.file_descriptor_protos();
    let files = files.filter_map(|file| File::decode(&*file.encode_to_vec()).ok());
    files
        .map(|file| (file.name.clone(), Arc::new(file)))
        .collect()
});

pub(super) struct ProtobufSchema {
    /// With full names and encoded options.
    file: File,
    /// The same, with nested messages in the order in which a record's indexes count them.
    as_written: File,
    imported: Vec<Arc<File>>,
    /// The text of a schema that was given as a descriptor.
    printed_text: Option<String>,
}

impl ProtobufSchema {
    pub fn parse(text: &str, imports: &[Import], budget: &mut Budget) -> Result<Self, Invalid> {
        let mut loader = Loader {
            imports,
            names: HashSet::new(),
            files: Vec::new(),
            linker: Linker::default(),
            budget,
        };
        for import in imports {
            loader.import(import.name)?;
        }
        let mut file = loader.read(text)?;
        let mut printed_text = None;
        if decode_descriptor(text).is_some() {
            let mut linked = file.clone();
            loader.linker.clone().link(&mut linked, loader.budget)?;
            let text = printer::print(&linked, &Types::of(&linked, &loader.files), loader.budget)?;
            file = loader.read(&text)?;
            printed_text = Some(text);
        }
        loader.linker.link(&mut file, loader.budget)?;
        let mut as_written = file.clone();
        // Before the options are encoded, only the entries that `map<…>` implies have their mark.
        as_written.for_each_message(&mut |message| {
            message
                .messages
                .sort_by_cached_key(MessageType::is_map_entry);
            // Other registries store the oneofs after the plain fields.
            message
                .fields
                .sort_by_key(|field| field.oneof.filter(|_| !field.is_proto3_optional));
        });
        let linked = file.clone();
        let types = Types::of(&linked, &loader.files);
        for file in [&mut file, &mut as_written] {
            file.visit_options(&mut |owner, scope, bytes| {
                options::encode(bytes, owner, scope, &types, loader.budget)
            })?;
        }
        drop(types);
        Ok(Self {
            file,
            as_written,
            imported: loader.files,
            printed_text,
        })
    }

    pub fn printed_text(&self) -> Option<&str> {
        self.printed_text.as_deref()
    }

    pub fn canonical(&self) -> Vec<u8> {
        self.as_written.encode_to_vec()
    }

    pub fn normalized(&self) -> Vec<u8> {
        let mut file = self.as_written.clone();
        for index in std::mem::take(&mut file.public_imports) {
            if let Some(import) = file.imports.get_mut(index as usize) {
                import.push_str(" public");
            }
        }
        file.imports.sort();
        let sort_enums = |enums: &mut Vec<descriptor::EnumType>| {
            enums.sort_by(|one, other| one.name.cmp(&other.name));
            // The first value is the default.
            let others = enums.iter_mut().filter_map(|one| one.values.get_mut(1..));
            others.for_each(|values| values.sort_by_key(|value| value.number));
        };
        sort_enums(&mut file.enums);
        file.for_each_message(&mut |message| {
            message.fields.sort_by_key(|field| field.number);
            // An entry before another message shifts the index of that message.
            let entries = message
                .messages
                .rsplit_mut(|nested| !nested.is_map_entry())
                .next();
            entries
                .unwrap_or_default()
                .sort_by(|one, other| one.name.cmp(&other.name));
            message.reserved_ranges.sort_by_key(|range| range.start);
            message.reserved_names.sort();
            sort_enums(&mut message.enums);
            // Numbers the oneofs in the new order of their fields.
            let oneofs = std::mem::take(&mut message.oneofs);
            let mut numbers = BTreeMap::new();
            for index in message
                .fields
                .iter_mut()
                .filter_map(|field| field.oneof.as_mut())
            {
                *index = *numbers.entry(*index).or_insert_with(|| {
                    message.oneofs.extend(oneofs.get(*index as usize).cloned());
                    message.oneofs.len() as i32
                });
            }
        });
        file.encode_to_vec()
    }

    pub fn serialized(&self) -> String {
        let mut file = self.file.clone();
        file.name = "default".into();
        let Ok(()) = file.visit_options::<Infallible>(&mut |_, _, bytes| {
            options::remove_unknown(bytes);
            Ok(())
        });
        STANDARD.encode(file.encode_to_vec())
    }
}

/// Text always has a character that Base64 lacks.
fn decode_descriptor(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.trim()).ok()
}

/// Without the file's imports.
fn read_alone(text: &str) -> Result<File, Invalid> {
    let bytes = if let Some(bytes) = decode_descriptor(text) {
        bytes
    } else {
        let mut parsed = proto_source::parse("schema", text).map_err(|e| e.to_string())?;
        parsed.source_code_info = None;
        parsed.encode_to_vec()
    };
    File::decode(&*bytes)
        .map_err(|_| "the text is neither a .proto file nor a descriptor in Base64".into())
}

pub(super) fn field_names(text: &str) -> Result<Vec<String>, Invalid> {
    let mut names = Vec::new();
    read_alone(text)?.for_each_message(&mut |message| {
        names.extend(message.fields.iter().map(|field| field.name.clone()));
    });
    Ok(names)
}

/// Reads each imported file once, after the files that it imports.
struct Loader<'a> {
    imports: &'a [Import<'a>],
    names: HashSet<String>,
    files: Vec<Arc<File>>,
    linker: Linker,
    budget: &'a mut Budget,
}

impl Loader<'_> {
    fn import(&mut self, name: &str) -> Result<(), Invalid> {
        if !self.names.insert(name.to_owned()) {
            return Ok(());
        }
        self.budget.spend(self.imports.len())?;
        // A client may register these as references, in a version that has more than the parser knows.
        if let Some(file) = WELL_KNOWN.get(name) {
            file.imports.iter().try_for_each(|name| self.import(name))?;
            self.linker.declare(file, self.budget)?;
            self.files.push(file.clone());
            return Ok(());
        }
        let given = self.imports.iter().find(|import| import.name == name);
        let text = given.map(|import| import.text.to_owned());
        let text = text.or_else(|| proto_source::built_in(name));
        let text =
            text.ok_or_else(|| format!("the import {name:?} is not among the references"))?;
        let mut file = self.read(&text).map_err(in_import(name))?;
        self.linker
            .link(&mut file, self.budget)
            .map_err(in_import(name))?;
        self.files.push(Arc::new(file));
        Ok(())
    }

    /// Also loads the file's imports.
    fn read(&mut self, text: &str) -> Result<File, Invalid> {
        let mut file = read_alone(text)?;
        file.name.clear();
        match file.syntax.as_str() {
            "" | "proto2" => file.syntax.clear(),
            "proto3" => {}
            other => return Err(format!("the syntax {other:?} is not supported").into()),
        }
        file.imports.iter().try_for_each(|name| self.import(name))?;
        Ok(file)
    }
}
