//! The rules of "Schema Resolution" in Avro's specification. `tests/compat/registry` compares the
//! verdicts with those of Avro's Java library.

use std::collections::HashMap;

use super::{AvroSchema, Field, Name, Type, TypeId};
use crate::schema::{Budget, Invalid};

const MAX_OBJECTIONS: usize = 10;

pub(in crate::schema) fn compare(
    reader: &AvroSchema,
    writer: &AvroSchema,
    budget: &mut Budget,
) -> Result<Vec<String>, Invalid> {
    let mut resolution = Resolution {
        reader,
        writer,
        budget,
        verdicts: HashMap::new(),
        path: Vec::new(),
        objections: Vec::new(),
        trials: 0,
    };
    if !resolution.reads(reader.root, writer.root)? && resolution.objections.is_empty() {
        resolution.object(|| "the reader cannot resolve a type of the writer".into());
    }
    Ok(resolution.objections)
}

struct Resolution<'a> {
    reader: &'a AvroSchema,
    writer: &'a AvroSchema,
    budget: &'a mut Budget,
    /// A pair counts as compatible while it is being compared, which ends a recursion.
    verdicts: HashMap<(TypeId, TypeId), bool>,
    /// The reader's fields that lead to the current pair.
    path: Vec<&'a str>,
    objections: Vec<String>,
    /// The enclosing branches of unions that are only being tried.
    trials: usize,
}

impl<'a> Resolution<'a> {
    fn reads(&mut self, reader: TypeId, writer: TypeId) -> Result<bool, Invalid> {
        self.budget.descend()?;
        let mut verdict = self.verdicts.get(&(reader, writer)).copied();
        if verdict.is_none() {
            // Other pairs are many and cheap.
            let is_remembered = matches!(
                (self.reader.get(reader), self.writer.get(writer)),
                (Type::Record(r, ..), Type::Record(w, ..)) if has_name(r, w)
            );
            if is_remembered {
                self.verdicts.insert((reader, writer), true);
            }
            let resolves = self.resolve(reader, writer)?;
            if is_remembered {
                self.verdicts.insert((reader, writer), resolves);
            }
            verdict = Some(resolves);
        }
        self.budget.ascend();
        Ok(verdict == Some(true))
    }

    fn resolve(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<bool, Invalid> {
        let reader = self.reader.get(reader_id);
        let writer = self.writer.get(writer_id);
        self.budget.spend_on(writer.name())?;
        let mismatch = || {
            format!(
                "the reader's {} cannot read the writer's {}",
                reader.name(),
                writer.name()
            )
        };
        Ok(match (reader, writer) {
            (_, Type::Union(branches)) => {
                let mut reads_all = true;
                for branch in branches {
                    reads_all &= self.reads(reader_id, *branch)?;
                }
                reads_all
            }
            (Type::Union(branches), _) => self.union_reads(branches, writer_id)?,
            (Type::Primitive(reader), Type::Primitive(writer)) => {
                promotes(writer, reader) || self.object(mismatch)
            }
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.reads(*reader, *writer)?
            }
            (Type::Fixed(name, size), Type::Fixed(written, written_size))
                if has_name(name, written) =>
            {
                size == written_size
                    || self.object(|| {
                        format!(
                            "{} has {size} bytes, and the writer's has {written_size}",
                            name.full
                        )
                    })
            }
            (Type::Enum(name, symbols, has_default), Type::Enum(written, written_symbols, _))
                if has_name(name, written) =>
            {
                written_symbols
                    .iter()
                    .try_for_each(|symbol| self.budget.spend_on(symbol))?;
                match written_symbols.difference(symbols).min() {
                    Some(symbol) if !has_default => self.object(|| {
                        format!(
                            "the reader's enum {} lacks the symbol {symbol}, and has no default",
                            name.full
                        )
                    }),
                    _ => true,
                }
            }
            (Type::Record(name, fields, _), Type::Record(written, written_fields, positions))
                if has_name(name, written) =>
            {
                let mut reads_all = true;
                for field in fields {
                    self.path.push(&field.name);
                    reads_all &= self.field_reads(field, written_fields, positions)?;
                    self.path.pop();
                }
                reads_all
            }
            _ => self.object(mismatch),
        })
    }

    fn union_reads(&mut self, branches: &[TypeId], writer_id: TypeId) -> Result<bool, Invalid> {
        let writer = self.writer.get(writer_id);
        let known = self.objections.len();
        for branch in branches {
            // The objections of the branch with the writer's name explain the most.
            let has_same_name = self.reader.get(*branch).name() == writer.name();
            self.trials += usize::from(!has_same_name);
            let reads = self.reads(*branch, writer_id)?;
            self.trials -= usize::from(!has_same_name);
            if reads {
                self.objections.truncate(known);
                return Ok(true);
            }
        }
        Ok(self.object(|| {
            format!(
                "no branch of the reader's union reads the writer's {}",
                writer.name()
            )
        }))
    }

    fn field_reads(
        &mut self,
        field: &'a Field,
        written: &[Field],
        positions: &HashMap<String, usize>,
    ) -> Result<bool, Invalid> {
        let mut matches = Vec::new();
        for name in std::iter::once(&field.name).chain(&field.aliases) {
            self.budget.spend_on(name)?;
            matches.extend(positions.get(name));
        }
        matches.sort_unstable();
        matches.dedup();
        let mut matches = matches.into_iter().filter_map(|at: usize| written.get(at));
        Ok(match (matches.next(), matches.next()) {
            (Some(written), None) => self.reads(field.of_type, written.of_type)?,
            (Some(_), Some(_)) => self.object(|| {
                "the field's name and aliases match several of the writer's fields".into()
            }),
            (None, _) => match &field.default {
                Some(default) if self.reader.admits(field.of_type, default, self.budget)? => true,
                Some(_) => self.object(|| {
                    "the writer lacks this field, and the reader's default does not have its type".into()
                }),
                None => self.object(|| {
                    "the writer lacks this field, and the reader has no default for it".into()
                }),
            },
        })
    }

    /// Returns false, which is the verdict.
    fn object(&mut self, reason: impl FnOnce() -> String) -> bool {
        if self.trials == 0 && self.objections.len() < MAX_OBJECTIONS {
            let place = self
                .path
                .iter()
                .map(|name| format!("/{name}"))
                .collect::<String>();
            self.objections.push(match place.as_str() {
                "" => reason(),
                place => format!("{place}: {}", reason()),
            });
        }
        false
    }
}

fn has_name(reader: &Name, writer: &Name) -> bool {
    reader.simple() == writer.simple() || reader.aliases.contains(&writer.full)
}

fn promotes(writer: &str, reader: &str) -> bool {
    writer == reader
        || matches!(
            (writer, reader),
            ("int", "long" | "float" | "double")
                | ("long", "float" | "double")
                | ("float", "double")
                | ("string", "bytes")
                | ("bytes", "string")
        )
}
