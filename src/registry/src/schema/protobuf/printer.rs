//! Prints a linked descriptor in Protobuf's own language.

use std::collections::{HashMap, HashSet};

use super::descriptor::{
    EnumType, Field, File, Label, MAX_FIELD_NUMBER, MessageType, Options, Range, Service, Type,
    capitalized,
};
use super::linker::Types;
use super::option_syntax::quoted;
use super::options;
use crate::schema::{Budget, Invalid};

type Printed = Result<(), Invalid>;

pub(super) fn print(file: &File, types: &Types, budget: &mut Budget) -> Result<String, Invalid> {
    let is_proto3 = file.syntax == "proto3";
    let mut printer = Printer {
        types,
        budget,
        is_proto3,
        text: String::new(),
        depth: 0,
    };
    printer.line(&format!(
        "syntax = \"proto{}\";",
        if is_proto3 { 3 } else { 2 }
    ))?;
    if !file.package.is_empty() {
        printer.line(&format!("package {};", file.package))?;
    }
    let public: HashSet<_> = file.public_imports.iter().collect();
    for (index, import) in (0..).zip(&file.imports) {
        let modifier = if public.contains(&index) {
            "public "
        } else {
            ""
        };
        printer.line(&format!("import {modifier}{};", quoted(import.as_bytes())))?;
    }
    printer.option_lines(&file.options, "FileOptions")?;
    printer.members(
        &file.scope(),
        &file.messages,
        &file.enums,
        &file.extensions,
        &inlined_groups(&file.extensions),
    )?;
    file.services
        .iter()
        .try_for_each(|service| printer.service(service))?;
    Ok(printer.text)
}

struct Printer<'a> {
    types: &'a Types<'a>,
    budget: &'a mut Budget,
    is_proto3: bool,
    text: String,
    depth: usize,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) -> Printed {
        if self.text.len() > strandline_decode::Schema::MAX_TEXT_BYTES {
            return Err("the text of the descriptor is too large".into());
        }
        self.text
            .push_str(&format!("{}{line}\n", "  ".repeat(self.depth)));
        Ok(())
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self) -> Printed) -> Printed {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{head} {{"))?;
        self.budget.descend()?;
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        self.budget.ascend();
        self.line("}")
    }

    fn options(&mut self, options: &Options, owner: &str) -> Result<Vec<String>, Invalid> {
        options::print(options.as_deref(), owner, self.types, self.budget)
    }

    fn option_lines(&mut self, options: &Options, owner: &str) -> Printed {
        let options = self.options(options, owner)?;
        options
            .iter()
            .try_for_each(|option| self.line(&format!("option {option};")))
    }

    /// `inlined` has the full names of the messages that their fields declare.
    fn members(
        &mut self,
        scope: &str,
        messages: &[MessageType],
        enums: &[EnumType],
        extensions: &[Field],
        inlined: &HashSet<&str>,
    ) -> Printed {
        for message in messages {
            let full = format!("{scope}.{}", message.name);
            if !inlined.contains(full.as_str()) {
                self.block(&format!("message {}", message.name), |printer| {
                    printer.body(&full, message)
                })?;
            }
        }
        enums
            .iter()
            .try_for_each(|enumeration| self.enumeration(enumeration))?;
        for extension in extensions {
            self.block(&format!("extend {}", extension.extendee), |printer| {
                printer.field(extension, None)
            })?;
        }
        Ok(())
    }

    fn body(&mut self, scope: &str, message: &MessageType) -> Printed {
        self.option_lines(&message.options, "MessageOptions")?;
        self.reserved(&message.reserved_ranges, 1, &message.reserved_names)?;
        for range in &message.extension_ranges {
            self.line(&format!("extensions {};", range_text(range, 1)))?;
        }
        // A record's indexes count the entries of maps in a descriptor, but not in a text. Both
        // agree if no other message follows an entry. Otherwise the entries are spelled out.
        let abbreviates = message.messages.is_sorted_by_key(MessageType::is_map_entry);
        let entry_of = |field: &Field| self.map_entry(scope, field).filter(|_| abbreviates);
        let maps: HashMap<_, _> = message
            .fields
            .iter()
            .filter_map(|f| Some((f.number, entry_of(f)?)))
            .collect();
        let mut inlined = inlined_groups(&message.fields);
        inlined.extend(inlined_groups(&message.extensions));
        inlined.extend(
            message
                .fields
                .iter()
                .filter(|f| maps.contains_key(&f.number))
                .map(|f| f.type_name.as_str()),
        );
        let mut variants = HashMap::<_, Vec<_>>::new();
        for field in &message.fields {
            variants.entry(field.real_oneof()).or_default().push(field);
        }
        for field in &message.fields {
            let Some(index) = field.real_oneof() else {
                self.field(field, maps.get(&field.number))?;
                continue;
            };
            let oneof = message
                .oneofs
                .get(index as usize)
                .ok_or("a field is in a oneof that does not exist")?;
            if let Some(variants) = variants.remove(&Some(index)) {
                self.block(&format!("oneof {}", oneof.name), |printer| {
                    printer.option_lines(&oneof.options, "OneofOptions")?;
                    variants
                        .iter()
                        .try_for_each(|variant| printer.field(variant, None))
                })?;
            }
        }
        self.members(
            scope,
            &message.messages,
            &message.enums,
            &message.extensions,
            &inlined,
        )
    }

    /// The text `map<…>`, if that implies exactly the field's type.
    fn map_entry(&self, scope: &str, field: &Field) -> Option<String> {
        let entry = self.types.messages.get(&field.type_name)?;
        let [key, value] = entry.fields.as_slice() else {
            return None;
        };
        let implied = format!("{scope}.{}Entry", capitalized(&field.default_json_name()));
        let is_map =
            field.has_label(Label::Repeated) && field.type_name == implied && entry.is_map_entry();
        is_map.then(|| format!("map<{}, {}>", key.type_text(), value.type_text()))
    }

    fn field(&mut self, field: &Field, map: Option<&String>) -> Printed {
        let label = if map.is_some() || field.real_oneof().is_some() {
            ""
        } else if field.has_label(Label::Repeated) {
            "repeated "
        } else if field.has_label(Label::Required) {
            "required "
        } else if self.is_proto3 && !field.is_proto3_optional {
            ""
        } else {
            "optional "
        };
        let mut options =
            Vec::from_iter(field.default.as_ref().map(|default| match field.kind() {
                Type::String => format!("default = {}", quoted(default.as_bytes())),
                // A descriptor has these escaped already.
                Type::Bytes => format!("default = \"{default}\""),
                _ => format!("default = {default}"),
            }));
        if field.json_name != field.default_json_name() {
            options.push(format!(
                "json_name = {}",
                quoted(field.json_name.as_bytes())
            ));
        }
        options.extend(self.options(&field.options, "FieldOptions")?);
        let tail = format!("= {}{}", field.number, in_brackets(&options));
        let group = self.types.messages.get(&field.type_name).copied();
        if let Some(group) = group.filter(|_| field.kind() == Type::Group) {
            let head = format!("{label}group {} {tail}", group.name);
            return self.block(&head, |printer| printer.body(&field.type_name, group));
        }
        let of_type = map.cloned().unwrap_or_else(|| field.type_text());
        self.line(&format!("{label}{of_type} {} {tail};", field.name))
    }

    fn enumeration(&mut self, enumeration: &EnumType) -> Printed {
        self.block(&format!("enum {}", enumeration.name), |printer| {
            printer.option_lines(&enumeration.options, "EnumOptions")?;
            printer.reserved(&enumeration.reserved_ranges, 0, &enumeration.reserved_names)?;
            for value in &enumeration.values {
                let options = in_brackets(&printer.options(&value.options, "EnumValueOptions")?);
                printer.line(&format!("{} = {}{options};", value.name, value.number()))?;
            }
            Ok(())
        })
    }

    fn reserved(&mut self, ranges: &[Range], excess: i32, names: &[String]) -> Printed {
        let ranges = ranges.iter().map(|range| range_text(range, excess));
        let mut all = ranges.chain(names.iter().map(|name| quoted(name.as_bytes())));
        all.try_for_each(|reserved| self.line(&format!("reserved {reserved};")))
    }

    fn service(&mut self, service: &Service) -> Printed {
        self.block(&format!("service {}", service.name), |printer| {
            printer.option_lines(&service.options, "ServiceOptions")?;
            for method in &service.methods {
                let [input, output] = [method.has_input_stream, method.has_output_stream]
                    .map(|is_stream| if is_stream { "stream " } else { "" });
                let head = format!(
                    "rpc {}({input}{}) returns ({output}{})",
                    method.name, method.input, method.output
                );
                printer.block(&head, |printer| {
                    printer.option_lines(&method.options, "MethodOptions")
                })?;
            }
            Ok(())
        })
    }
}

fn inlined_groups(fields: &[Field]) -> HashSet<&str> {
    let groups = fields.iter().filter(|field| field.kind() == Type::Group);
    groups.map(|field| field.type_name.as_str()).collect()
}

/// `excess` is the distance from the last number to the range's end.
fn range_text(range: &Range, excess: i32) -> String {
    match range.end().saturating_sub(excess) {
        last if last == range.start() => last.to_string(),
        last if last == i32::MAX || excess == 1 && last >= MAX_FIELD_NUMBER => {
            format!("{} to max", range.start())
        }
        last => format!("{} to {last}", range.start()),
    }
}

fn in_brackets(options: &[String]) -> String {
    match options {
        [] => String::new(),
        options => format!(" [{}]", options.join(", ")),
    }
}
