//! Decides whether a reader's messages read the bytes of a writer's. Messages match by their full
//! names, and fields by their numbers.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::ProtobufSchema;
use super::descriptor::{Field, Label, MessageType, Type};
use super::linker::{Types, shown};
use crate::schema::{Budget, Invalid};

const MAX_OBJECTIONS: usize = 10;

pub(in crate::schema) fn compare(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    budget: &mut Budget,
) -> Result<Vec<String>, Invalid> {
    if reader.file.package != writer.file.package {
        return Ok(vec![format!(
            "the reader's package is {:?}, and the writer's is {:?}",
            reader.file.package, writer.file.package
        )]);
    }
    let mut comparison = Comparison {
        reader: Types::of(&reader.file, &reader.imported),
        writer: Types::of(&writer.file, &writer.imported),
        waiting: Vec::new(),
        objections: Vec::new(),
    };
    comparison.expect_all(&writer.file.scope(), &writer.file.messages);
    let mut seen = HashSet::new();
    while let Some(pair) = comparison.waiting.pop() {
        budget.spend_on(&pair.1)?;
        if comparison.objections.len() < MAX_OBJECTIONS && seen.insert(pair.clone()) {
            comparison.messages(&pair.0, &pair.1, budget)?;
        }
    }
    comparison.objections.truncate(MAX_OBJECTIONS);
    Ok(comparison.objections)
}

struct Comparison<'a> {
    reader: Types<'a>,
    writer: Types<'a>,
    /// The full names of a reader's and a writer's message.
    waiting: Vec<(String, String)>,
    objections: Vec<String>,
}

impl Comparison<'_> {
    /// A record may have any message of its file. The entry of a map goes with its field.
    fn expect_all(&mut self, scope: &str, messages: &[MessageType]) {
        for message in messages.iter().filter(|message| !message.is_map_entry()) {
            let full = format!("{scope}.{}", message.name);
            self.expect_all(&full, &message.messages);
            self.waiting.push((full.clone(), full));
        }
    }

    fn messages(
        &mut self,
        name: &str,
        written_name: &str,
        budget: &mut Budget,
    ) -> Result<(), Invalid> {
        let Some(writer) = self.writer.messages.get(written_name).copied() else {
            return Ok(());
        };
        let Some(reader) = self.reader.messages.get(name).copied() else {
            self.objections
                .push(format!("the reader lacks the message {}", shown(name)));
            return Ok(());
        };
        budget.spend(reader.fields.len() + writer.fields.len())?;
        let mut written: BTreeMap<_, _> = writer
            .fields
            .iter()
            .map(|field| (field.number, field))
            .collect();
        // For each oneof of the reader, the first field that the writer has too.
        let mut variants = HashMap::new();
        for field in &reader.fields {
            let objection = match written.remove(&field.number) {
                None if field.has_label(Label::Required) => {
                    Some("is required, and the writer lacks it".into())
                }
                None => None,
                Some(written) => {
                    let first = field
                        .real_oneof()
                        .map(|oneof| *variants.entry(oneof).or_insert(written));
                    let were_exclusive = |first: &Field| {
                        first.number == written.number
                            || first.real_oneof().is_some() && first.oneof == written.oneof
                    };
                    match first.filter(|first| !were_exclusive(first)) {
                        Some(first) => Some(format!(
                            "shares a oneof with {}, and the writer may set both",
                            first.name
                        )),
                        None => self.fields(field, written),
                    }
                }
            };
            self.object(name, field, objection);
        }
        let oneofs: HashSet<_> = reader.oneofs.iter().map(|oneof| &oneof.name).collect();
        for field in written.into_values() {
            let oneof = field
                .real_oneof()
                .and_then(|index| writer.oneofs.get(index as usize));
            let objection = if field.has_label(Label::Required) {
                Some("is required by the writer, and the reader lacks it")
            } else {
                let is_kept = oneof.is_some_and(|oneof| oneofs.contains(&oneof.name));
                is_kept.then_some("is a variant of a oneof, and the reader lacks it")
            };
            self.object(name, field, objection.map(Into::into));
        }
        Ok(())
    }

    fn fields(&mut self, reader: &Field, writer: &Field) -> Option<String> {
        let is_map = |types: &Types, field: &Field| types.map_entries.contains(&field.type_name);
        // A map is a repeated message on the wire, and its entry is named after the field.
        let has_map = is_map(&self.reader, reader) || is_map(&self.writer, writer);
        let has_other_name =
            reader.kind() == writer.kind() && reader.type_name != writer.type_name && !has_map;
        if encoding(reader.kind()) != encoding(writer.kind()) || has_other_name {
            return Some(format!(
                "has the type {}, and the writer's has {}",
                shown(&reader.type_text()),
                shown(&writer.type_text())
            ));
        }
        if matches!(reader.kind(), Type::Message | Type::Group) {
            self.waiting
                .push((reader.type_name.clone(), writer.type_name.clone()));
        }
        let is_number = !matches!(
            encoding(reader.kind()),
            Type::Bytes | Type::Message | Type::Group
        );
        if reader.has_label(Label::Required) && !writer.has_label(Label::Required) {
            Some("is required, and the writer may omit it".into())
        } else if is_number
            && reader.has_label(Label::Repeated) != writer.has_label(Label::Repeated)
        {
            // Lists of numbers are packed, so they have another wire type.
            Some("is a number that is repeated on only one side".into())
        } else {
            None
        }
    }

    fn object(&mut self, message: &str, field: &Field, objection: Option<String>) {
        if let Some(objection) = objection.filter(|_| self.objections.len() < MAX_OBJECTIONS) {
            let place = format!(
                "the field {}.{} (number {})",
                shown(message),
                field.name,
                field.number
            );
            self.objections.push(format!("{place} {objection}"));
        }
    }
}

/// One type for all that read each other's values, by "Updating a Message Type" in Protobuf's guide.
fn encoding(kind: Type) -> Type {
    match kind {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        other => other,
    }
}
