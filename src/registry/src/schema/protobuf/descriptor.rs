//! The messages of `descriptor.proto`. Unlike `prost-types`, they keep options as bytes, because a
//! custom option is a field that `prost` would drop.

use prost::Message;
pub(super) use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

pub(super) type Options = Option<Vec<u8>>;

pub(super) const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

#[derive(Clone, PartialEq, Message)]
pub(super) struct File {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub package: String,
    #[prost(string, repeated, tag = "3")]
    pub imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub messages: Vec<MessageType>,
    #[prost(message, repeated, tag = "5")]
    pub enums: Vec<EnumType>,
    #[prost(message, repeated, tag = "6")]
    pub services: Vec<Service>,
    #[prost(message, repeated, tag = "7")]
    pub extensions: Vec<Field>,
    #[prost(bytes = "vec", optional, tag = "8")]
    pub options: Options,
    /// Indexes of `imports`.
    #[prost(int32, repeated, packed = "false", tag = "10")]
    pub public_imports: Vec<i32>,
    /// Empty for `proto2`.
    #[prost(string, tag = "12")]
    pub syntax: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct MessageType {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<MessageType>,
    #[prost(message, repeated, tag = "4")]
    pub enums: Vec<EnumType>,
    #[prost(message, repeated, tag = "5")]
    pub extension_ranges: Vec<Range>,
    #[prost(message, repeated, tag = "6")]
    pub extensions: Vec<Field>,
    #[prost(bytes = "vec", optional, tag = "7")]
    pub options: Options,
    #[prost(message, repeated, tag = "8")]
    pub oneofs: Vec<Oneof>,
    #[prost(message, repeated, tag = "9")]
    pub reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "10")]
    pub reserved_names: Vec<String>,
}

/// The end is exclusive in a message, and inclusive in an enum.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Range {
    #[prost(int32, optional, tag = "1")]
    pub start: Option<i32>,
    #[prost(int32, optional, tag = "2")]
    pub end: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Field {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub extendee: String,
    #[prost(int32, tag = "3")]
    pub number: i32,
    #[prost(int32, tag = "4")]
    pub label: i32,
    /// 0 until a named type is resolved.
    #[prost(int32, tag = "5")]
    pub of_type: i32,
    #[prost(string, tag = "6")]
    pub type_name: String,
    #[prost(string, optional, tag = "7")]
    pub default: Option<String>,
    #[prost(bytes = "vec", optional, tag = "8")]
    pub options: Options,
    #[prost(int32, optional, tag = "9")]
    pub oneof: Option<i32>,
    #[prost(string, tag = "10")]
    pub json_name: String,
    #[prost(bool, tag = "17")]
    pub is_proto3_optional: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Oneof {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub options: Options,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EnumType {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<EnumValue>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub options: Options,
    #[prost(message, repeated, tag = "4")]
    pub reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "5")]
    pub reserved_names: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EnumValue {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, optional, tag = "2")]
    pub number: Option<i32>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub options: Options,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub methods: Vec<Method>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub options: Options,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub input: String,
    #[prost(string, tag = "3")]
    pub output: String,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub options: Options,
    #[prost(bool, tag = "5")]
    pub has_input_stream: bool,
    #[prost(bool, tag = "6")]
    pub has_output_stream: bool,
}

/// Gets the name of the message of options, the enclosing scope, and the options.
pub(super) type OptionsVisitor<'a, E> = dyn FnMut(&str, &str, &mut Options) -> Result<(), E> + 'a;

impl File {
    /// The full name of its package, with a leading dot. Empty without a package.
    pub fn scope(&self) -> String {
        match self.package.as_str() {
            "" => String::new(),
            package => format!(".{package}"),
        }
    }

    /// Visits outer messages first.
    pub fn for_each_message(&mut self, visit: &mut dyn FnMut(&mut MessageType)) {
        let mut waiting: Vec<_> = self.messages.iter_mut().collect();
        while let Some(message) = waiting.pop() {
            visit(message);
            waiting.extend(&mut message.messages);
        }
    }

    pub fn visit_options<E>(&mut self, visit: &mut OptionsVisitor<E>) -> Result<(), E> {
        let scope = self.scope();
        visit("FileOptions", &scope, &mut self.options)?;
        for service in &mut self.services {
            visit("ServiceOptions", &scope, &mut service.options)?;
            for method in &mut service.methods {
                visit("MethodOptions", &scope, &mut method.options)?;
            }
        }
        visit_members(
            &scope,
            &mut self.messages,
            &mut self.enums,
            &mut self.extensions,
            visit,
        )
    }
}

fn visit_members<E>(
    scope: &str,
    messages: &mut [MessageType],
    enums: &mut [EnumType],
    extensions: &mut [Field],
    visit: &mut OptionsVisitor<E>,
) -> Result<(), E> {
    for extension in extensions {
        visit("FieldOptions", scope, &mut extension.options)?;
    }
    for enumeration in enums {
        visit("EnumOptions", scope, &mut enumeration.options)?;
        for value in &mut enumeration.values {
            visit("EnumValueOptions", scope, &mut value.options)?;
        }
    }
    for message in messages {
        let scope = format!("{scope}.{}", message.name);
        visit("MessageOptions", &scope, &mut message.options)?;
        for field in &mut message.fields {
            visit("FieldOptions", &scope, &mut field.options)?;
        }
        for oneof in &mut message.oneofs {
            visit("OneofOptions", &scope, &mut oneof.options)?;
        }
        visit_members(
            &scope,
            &mut message.messages,
            &mut message.enums,
            &mut message.extensions,
            visit,
        )?;
    }
    Ok(())
}

/// The one option that the comparison and the printer read.
#[derive(Message)]
struct MessageOptions {
    #[prost(bool, tag = "7")]
    is_map_entry: bool,
}

impl MessageType {
    pub fn is_map_entry(&self) -> bool {
        let options = MessageOptions::decode(self.options.as_deref().unwrap_or_default());
        options.is_ok_and(|options| options.is_map_entry)
    }
}

impl Field {
    pub fn kind(&self) -> Type {
        Type::try_from(self.of_type).unwrap_or(Type::Message)
    }

    pub fn has_label(&self, label: Label) -> bool {
        self.label == label as i32
    }

    /// The index of its `oneof`, unless that only stands for `optional`.
    pub fn real_oneof(&self) -> Option<i32> {
        self.oneof.filter(|_| !self.is_proto3_optional)
    }

    pub fn default_json_name(&self) -> String {
        let mut words = self.name.split('_');
        let first = words.next().unwrap_or_default().to_owned();
        words.fold(first, |name, word| name + &capitalized(word))
    }

    /// The name of a scalar type, or the full name of another.
    pub fn type_text(&self) -> String {
        match self.kind() {
            Type::Message | Type::Enum | Type::Group => self.type_name.clone(),
            scalar => scalar
                .as_str_name()
                .trim_start_matches("TYPE_")
                .to_lowercase(),
        }
    }
}

pub(super) fn capitalized(word: &str) -> String {
    let mut characters = word.chars();
    let first = characters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(characters).collect()
}
