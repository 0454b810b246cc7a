//! Builds the descriptors of a schema. A registry returns `.proto` text, or the Base64 of a
//! `FileDescriptorProto` if the client has registered that.
//!
//! `prost-reflect` trusts its descriptors as if `protoc` had checked them, and panics on some others.
//! So it gets only the parts that decoding needs, and only after a check.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto,
    FieldDescriptorProto, FileDescriptorProto, MessageOptions, OneofDescriptorProto,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

use crate::schema::FullNames;
use crate::{DecodeError, proto_source};

/// No import can have this name.
const ROOT: &str = "the schema";
const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

pub(super) fn link(
    text: &str,
    references: &[(String, String)],
    names: &mut FullNames,
) -> Result<FileDescriptor, DecodeError> {
    let mut pool = DescriptorPool::global();
    for (name, text) in references {
        add(&mut pool, name, text, names)
            .map_err(|error| DecodeError::new(format!("{name}: {error}")))?;
    }
    add(&mut pool, ROOT, text, names)
}

/// Each file imports all earlier ones. An import that only declares options may thus be missing.
fn add(
    pool: &mut DescriptorPool,
    name: &str,
    text: &str,
    names: &mut FullNames,
) -> Result<FileDescriptor, DecodeError> {
    if let Some(known) = pool.get_file_by_name(name) {
        return Ok(known);
    }
    let file = read(name, text)?;
    for import in &file.dependency {
        if let Some(text) = proto_source::built_in(import) {
            add(pool, import, &text, names)?;
        }
    }
    for part in file
        .package()
        .split('.')
        .filter(|_| !file.package().is_empty())
    {
        identifier(part)?;
    }
    count_names(
        file.package().len(),
        &file.message_type,
        &file.enum_type,
        names,
    )?;
    let messages = file.message_type.into_iter().map(message);
    let enums = file.enum_type.into_iter().map(enumeration);
    let checked = FileDescriptorProto {
        name: Some(name.into()),
        package: file.package,
        dependency: pool.files().map(|file| file.name().to_owned()).collect(),
        message_type: messages.collect::<Result<_, _>>()?,
        enum_type: enums.collect::<Result<_, _>>()?,
        syntax: file.syntax,
        ..FileDescriptorProto::default()
    };
    pool.add_file_descriptor_proto(checked)
        .map_err(DecodeError::new)?;
    pool.get_file_by_name(name)
        .ok_or_else(|| DecodeError::new("the file is missing"))
}

/// `scope` is the length of the enclosing full name.
fn count_names(
    scope: usize,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    names: &mut FullNames,
) -> Result<(), DecodeError> {
    let within = |scope: usize, name: &str| scope + 1 + name.len();
    names.add(scope)?;
    for enumeration in enums {
        let values = enumeration.value.iter().map(EnumValueDescriptorProto::name);
        let mut all = values.chain([enumeration.name()]);
        all.try_for_each(|name| names.add(within(scope, name)))?;
    }
    for message in messages {
        let scope = within(scope, message.name());
        let oneofs = message.oneof_decl.iter().map(OneofDescriptorProto::name);
        let mut all = oneofs.chain(message.field.iter().map(FieldDescriptorProto::name));
        all.try_for_each(|name| names.add(within(scope, name)))?;
        count_names(scope, &message.nested_type, &message.enum_type, names)?;
    }
    Ok(())
}

fn read(name: &str, text: &str) -> Result<FileDescriptorProto, DecodeError> {
    if let Ok(bytes) = STANDARD.decode(text.trim()) {
        return FileDescriptorProto::decode(&*bytes).map_err(DecodeError::new);
    }
    let mut file = proto_source::parse(name, text)?;
    file.message_type.iter_mut().for_each(order_as_written);
    Ok(file)
}

/// Message indexes count the messages of the text, and not the entry types that `map<…>` implies.
fn order_as_written(message: &mut DescriptorProto) {
    let is_implied = |nested: &DescriptorProto| {
        nested
            .options
            .as_ref()
            .is_some_and(MessageOptions::map_entry)
    };
    message.nested_type.sort_by_key(is_implied);
    message.nested_type.iter_mut().for_each(order_as_written);
}

fn message(message: DescriptorProto) -> Result<DescriptorProto, DecodeError> {
    let options = MessageOptions {
        map_entry: Some(true),
        ..MessageOptions::default()
    };
    let oneofs = message.oneof_decl.iter().map(|oneof| {
        Ok(OneofDescriptorProto {
            name: identifier(oneof.name())?,
            options: None,
        })
    });
    Ok(DescriptorProto {
        name: identifier(message.name())?,
        options: is_map_entry(&message).then_some(options),
        oneof_decl: oneofs.collect::<Result<_, _>>()?,
        field: message
            .field
            .into_iter()
            .map(field)
            .collect::<Result<_, _>>()?,
        nested_type: message
            .nested_type
            .into_iter()
            .map(self::message)
            .collect::<Result<_, _>>()?,
        enum_type: message
            .enum_type
            .into_iter()
            .map(enumeration)
            .collect::<Result<_, _>>()?,
        ..DescriptorProto::default()
    })
}

/// Confluent's Java serializer spells the entry type out, with `option map_entry = true`.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let is_marked = message.options.as_ref().is_some_and(|options| {
        options.map_entry()
            || options.uninterpreted_option.iter().any(|option| {
                matches!(&*option.name, [only] if only.name_part == "map_entry")
                    && option.identifier_value() == "true"
            })
    });
    let [key, value] = &*message.field else {
        return false;
    };
    let is_plain = |field: &FieldDescriptorProto, number| {
        field.number() == number && field.label() != Label::Repeated && field.oneof_index.is_none()
    };
    let is_key = key.type_name.is_none()
        && !matches!(
            key.r#type(),
            Type::Double | Type::Float | Type::Bytes | Type::Group | Type::Message | Type::Enum
        );
    is_marked && is_key && is_plain(key, 1) && is_plain(value, 2)
}

fn field(field: FieldDescriptorProto) -> Result<FieldDescriptorProto, DecodeError> {
    let is_repeated_variant = field.oneof_index.is_some() && field.label() == Label::Repeated;
    if !(1..=MAX_FIELD_NUMBER).contains(&field.number()) || is_repeated_variant {
        return Err(DecodeError::new(format!(
            "the field {} is invalid",
            field.name()
        )));
    }
    Ok(FieldDescriptorProto {
        name: identifier(field.name())?,
        json_name: field.name.clone(),
        extendee: None,
        default_value: None,
        options: None,
        ..field
    })
}

fn enumeration(enumeration: EnumDescriptorProto) -> Result<EnumDescriptorProto, DecodeError> {
    let values = enumeration.value.iter().map(|value| {
        Ok(EnumValueDescriptorProto {
            name: identifier(value.name())?,
            number: Some(value.number()),
            options: None,
        })
    });
    let options = EnumOptions {
        allow_alias: Some(true),
        ..EnumOptions::default()
    };
    Ok(EnumDescriptorProto {
        name: identifier(enumeration.name())?,
        value: values.collect::<Result<_, _>>()?,
        options: Some(options),
        ..EnumDescriptorProto::default()
    })
}

fn identifier(name: &str) -> Result<Option<String>, DecodeError> {
    if name.is_empty()
        || !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        return Err(DecodeError::new(format!("the name {name:?} is invalid")));
    }
    Ok(Some(name.to_owned()))
}
