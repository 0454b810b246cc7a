//! Parses Avro's schema language into a graph of types. The library that decodes records drops
//! defaults and aliases, which schema resolution needs.

mod defaults;
mod resolution;

use std::collections::{HashMap, HashSet};

use serde_json::Value;

pub(super) use self::resolution::compare;
use super::{Budget, Import, Invalid, Origin, in_import, parse_json};
use crate::definition::Fields;

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];
const MAX_NAME_BYTES: usize = 512;

/// An index of [`AvroSchema::types`].
type TypeId = usize;

struct Name {
    full: String,
    /// Full names.
    aliases: HashSet<String>,
}

impl Name {
    fn simple(&self) -> &str {
        self.full.rsplit('.').next().unwrap_or_default()
    }
}

struct Field {
    name: String,
    aliases: Vec<String>,
    of_type: TypeId,
    default: Option<Value>,
}

enum Type {
    Primitive(&'static str),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    /// With the position of each field's name.
    Record(Name, Vec<Field>, HashMap<String, usize>),
    /// With its symbols, and whether it has a default.
    Enum(Name, HashSet<String>, bool),
    Fixed(Name, u64),
}

impl Type {
    /// A union has at most one branch of each name.
    fn name(&self) -> &str {
        match self {
            Self::Primitive(name) => name,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(name, ..) | Self::Enum(name, ..) | Self::Fixed(name, _) => &name.full,
        }
    }
}

pub(super) struct AvroSchema {
    types: Vec<Type>,
    root: TypeId,
    /// With full names, and with `"int"` for `{"type":"int"}`.
    canonical: Value,
}

impl AvroSchema {
    pub fn parse(
        text: &str,
        imports: &[Import],
        origin: Origin,
        budget: &mut Budget,
    ) -> Result<Self, Invalid> {
        let mut parser = Parser {
            types: PRIMITIVES.map(Type::Primitive).into(),
            names: HashMap::new(),
            first_own: 0,
            redefined: None,
            origin: Origin::Stored,
            budget,
        };
        for import in imports {
            parser
                .document(import.text)
                .map_err(in_import(import.name))?;
        }
        // The order of the references would decide which definition counts.
        if let Some(name) = parser.redefined.as_ref().filter(|_| origin == Origin::New) {
            return Err(format!("two references define the type {name}").into());
        }
        parser.origin = origin;
        let (root, canonical) = parser.document(text)?;
        Ok(Self {
            types: parser.types,
            root,
            canonical,
        })
    }

    pub fn canonical(&self) -> String {
        self.canonical.to_string()
    }

    fn get(&self, id: TypeId) -> &Type {
        self.types.get(id).unwrap_or(&Type::Primitive("null"))
    }
}

struct Parser<'a> {
    types: Vec<Type>,
    names: HashMap<String, TypeId>,
    /// The types before this one are of references, and may be defined again.
    first_own: TypeId,
    redefined: Option<String>,
    origin: Origin,
    budget: &'a mut Budget,
}

impl Parser<'_> {
    fn document(&mut self, text: &str) -> Result<(TypeId, Value), Invalid> {
        self.first_own = self.types.len();
        let mut json = parse_json(text)?;
        Ok((self.parse(&mut json, "")?, json))
    }

    /// Rewrites `json` into its canonical form.
    fn parse(&mut self, json: &mut Value, namespace: &str) -> Result<TypeId, Invalid> {
        match json {
            Value::String(name) => self.look_up(name, namespace),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(attributes) => {
                let id = self.object(attributes, namespace)?;
                if attributes.len() == 1 {
                    *json = attributes.remove("type").unwrap_or_default();
                }
                Ok(id)
            }
            other => Err(format!("{other} is not a type").into()),
        }
    }

    fn look_up(&mut self, name: &mut String, namespace: &str) -> Result<TypeId, Invalid> {
        if let Some(id) = PRIMITIVES.iter().position(|primitive| primitive == name) {
            return Ok(id);
        }
        let full = self.qualify(name, namespace)?;
        let found = self.names.get_key_value(&full);
        let found = found.or_else(|| self.names.get_key_value(name));
        let (full, id) = found.ok_or_else(|| format!("the type {name} is not defined"))?;
        name.clone_from(full);
        Ok(*id)
    }

    fn union(&mut self, branches: &mut [Value], namespace: &str) -> Result<TypeId, Invalid> {
        let mut ids = Vec::new();
        let mut names = HashSet::new();
        for branch in branches {
            let id = self.parse(branch, namespace)?;
            match self.types.get(id) {
                Some(Type::Union(_)) => return Err("a union contains another union".into()),
                Some(other) if !names.insert(other.name().to_owned()) => {
                    return Err(format!("a union has the type {} twice", other.name()).into());
                }
                _ => ids.push(id),
            }
        }
        Ok(self.add(Type::Union(ids)))
    }

    fn object(&mut self, attributes: &mut Fields, namespace: &str) -> Result<TypeId, Invalid> {
        let kind = attributes.get("type").and_then(Value::as_str);
        let kind = kind.ok_or("an object has no \"type\" with the name of a type")?;
        let mut inner = |attributes: &mut Fields, key: &str| {
            let inner = attributes.get_mut(key);
            let inner = inner.ok_or_else(|| format!("a type has no \"{key}\""))?;
            self.parse(inner, namespace)
        };
        let parsed = match kind {
            "array" => Type::Array(inner(attributes, "items")?),
            "map" => Type::Map(inner(attributes, "values")?),
            "record" | "error" => return self.record(attributes, namespace),
            "enum" => self.enumeration(attributes, namespace)?,
            "fixed" => {
                let name = self.define(attributes, namespace)?;
                let size = attributes.get("size").and_then(Value::as_u64);
                let size = size.ok_or_else(|| format!("{} has no valid \"size\"", name.full))?;
                Type::Fixed(name, size)
            }
            _ => return inner(attributes, "type"),
        };
        Ok(self.add(parsed))
    }

    fn record(&mut self, attributes: &mut Fields, namespace: &str) -> Result<TypeId, Invalid> {
        let name = self.define(attributes, namespace)?;
        let full = name.full.clone();
        let namespace = full.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        // A field may refer to its own record.
        let id = self.add(Type::Record(name, Vec::new(), HashMap::new()));
        let listed = attributes.get_mut("fields").and_then(Value::as_array_mut);
        let listed =
            listed.ok_or_else(|| format!("the record {full} has no list of \"fields\""))?;
        let mut fields = Vec::new();
        let mut positions = HashMap::new();
        for json in listed {
            let field = self.field(json, namespace)?;
            if positions.insert(field.name.clone(), fields.len()).is_some() {
                return Err(format!("the record {full} has the field {} twice", field.name).into());
            }
            fields.push(field);
        }
        if let Some(Type::Record(_, own_fields, own_positions)) = self.types.get_mut(id) {
            *own_fields = fields;
            *own_positions = positions;
        }
        Ok(id)
    }

    fn field(&mut self, json: &mut Value, namespace: &str) -> Result<Field, Invalid> {
        let attributes = json.as_object_mut().ok_or("a field is not an object")?;
        let name = attributes.get("name").and_then(Value::as_str);
        let name = name.ok_or("a field has no \"name\"")?.to_owned();
        self.check_identifier(&name)?;
        let of_type = attributes.get_mut("type");
        let of_type = of_type.ok_or_else(|| format!("the field {name} has no \"type\""))?;
        Ok(Field {
            of_type: self.parse(of_type, namespace)?,
            aliases: texts(attributes, "aliases")?.unwrap_or_default(),
            default: attributes.get("default").cloned(),
            name,
        })
    }

    fn enumeration(&mut self, attributes: &mut Fields, namespace: &str) -> Result<Type, Invalid> {
        let name = self.define(attributes, namespace)?;
        let full = &name.full;
        let listed = texts(attributes, "symbols")?;
        let mut symbols = HashSet::new();
        for symbol in listed.ok_or_else(|| format!("the enum {full} has no \"symbols\""))? {
            self.check_identifier(&symbol)?;
            if let Some(symbol) = symbols.replace(symbol) {
                return Err(format!("the enum {full} has the symbol {symbol} twice").into());
            }
        }
        let default = attributes.get("default").and_then(Value::as_str);
        let has_default = default.is_some_and(|symbol| symbols.contains(symbol));
        if default.is_some() && !has_default && self.origin == Origin::New {
            return Err(format!("the default of the enum {full} is none of its symbols").into());
        }
        Ok(Type::Enum(name, symbols, has_default))
    }

    /// Gives a name to the type that is added next.
    fn define(&mut self, attributes: &mut Fields, enclosing: &str) -> Result<Name, Invalid> {
        let own = attributes.remove("namespace");
        let namespace = own.as_ref().and_then(Value::as_str).unwrap_or(enclosing);
        let name = attributes.get("name").and_then(Value::as_str);
        let name = name.ok_or("a record, enum or fixed type has no \"name\"")?;
        let full = self.qualify(name, namespace)?;
        let (namespace, simple) = full.rsplit_once('.').unwrap_or(("", &full));
        // Any namespace is accepted, because connectors derive theirs from the names of topics.
        self.check_identifier(simple)?;
        let earlier = self.names.insert(full.clone(), self.types.len());
        if PRIMITIVES.contains(&full.as_str()) || earlier.is_some_and(|id| id >= self.first_own) {
            return Err(format!("the type {full} is defined twice").into());
        } else if earlier.is_some() {
            self.redefined = Some(full.clone());
        }
        let aliases = texts(attributes, "aliases")?.unwrap_or_default();
        let aliases = aliases.iter().map(|alias| self.qualify(alias, namespace));
        let aliases = aliases.collect::<Result<_, _>>()?;
        attributes.insert("name".into(), full.clone().into());
        Ok(Name { full, aliases })
    }

    fn qualify(&mut self, name: &str, namespace: &str) -> Result<String, Invalid> {
        if name.len() + namespace.len() > MAX_NAME_BYTES {
            return Err(format!("a name is longer than {MAX_NAME_BYTES} bytes").into());
        }
        let full = if name.contains('.') || namespace.is_empty() {
            name.strip_prefix('.').unwrap_or(name).to_owned()
        } else {
            format!("{namespace}.{name}")
        };
        self.budget.spend_on(&full)?;
        Ok(full)
    }

    fn check_identifier(&self, name: &str) -> Result<(), Invalid> {
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        if name.len() > MAX_NAME_BYTES {
            Err(format!("a name is longer than {MAX_NAME_BYTES} bytes").into())
        } else if is_valid || self.origin == Origin::Stored {
            Ok(())
        } else {
            Err(format!("the name {name:?} is invalid").into())
        }
    }

    fn add(&mut self, parsed: Type) -> TypeId {
        self.types.push(parsed);
        self.types.len() - 1
    }
}

fn texts(attributes: &Fields, key: &str) -> Result<Option<Vec<String>>, Invalid> {
    let value = attributes.get(key).cloned().unwrap_or_default();
    serde_json::from_value(value).map_err(|_| format!("\"{key}\" is not a list of names").into())
}
