//! Splits a writer's schema into cases without alternatives, each for values of one type.

use serde_json::Value;

use super::{Node, TYPES};
use crate::schema::{Budget, Invalid};

/// The values of one type that satisfy all `parts`. The type `number` is a number with a fraction.
#[derive(Clone)]
pub(super) struct Case<'a> {
    pub of_type: &'static str,
    /// Their `$ref`, `allOf`, `anyOf` and `oneOf` are resolved into further parts.
    pub parts: Vec<Node<'a>>,
}

impl<'a> Case<'a> {
    /// The cases of the values that satisfy all `schemas`.
    pub fn all_of(schemas: &[Node<'a>], budget: &mut Budget) -> Result<Vec<Self>, Invalid> {
        let mut cases: Vec<_> = TYPES
            .map(|of_type| Self {
                of_type,
                parts: Vec::new(),
            })
            .into();
        for schema in schemas {
            cases = narrow(cases, *schema, budget)?;
        }
        Ok(cases)
    }

    /// The values of a keyword in all parts.
    pub fn get(&self, keyword: &str) -> impl Iterator<Item = Node<'a>> {
        self.parts.iter().filter_map(move |part| part.get(keyword))
    }

    /// `None` if the values are not listed.
    pub fn values(&self) -> Option<Vec<&'a Value>> {
        match self.of_type {
            "null" => return Some(vec![&Value::Null]),
            "boolean" if self.parts.iter().all(|part| listed_values(*part).is_none()) => {
                return Some(vec![&Value::Bool(false), &Value::Bool(true)]);
            }
            _ => {}
        }
        let lists = self.parts.iter().filter_map(|part| listed_values(*part));
        let shortest = lists.min_by_key(|list| list.len())?;
        Some(
            shortest
                .iter()
                .filter(|value| type_of(value) == self.of_type)
                .collect(),
        )
    }
}

fn narrow<'a>(
    mut cases: Vec<Case<'a>>,
    schema: Node<'a>,
    budget: &mut Budget,
) -> Result<Vec<Case<'a>>, Invalid> {
    budget.descend()?;
    if let Some(target) = schema.replacement(budget)? {
        let cases = narrow(cases, target, budget)?;
        budget.ascend();
        return Ok(cases);
    }
    let values = listed_values(schema);
    for case in &cases {
        budget.spend(1 + case.parts.len() + values.map_or(0, <[Value]>::len))?;
    }
    cases.retain(|case| {
        let has_value =
            |values: &[Value]| values.iter().any(|value| type_of(value) == case.of_type);
        schema.value != false && has_type(schema, case.of_type) && values.is_none_or(has_value)
    });
    // A schema that leads back to itself adds nothing.
    let is_known = |case: &Case| {
        case.parts
            .iter()
            .any(|part| part.address() == schema.address())
    };
    let (known, mut cases): (Vec<_>, Vec<_>) = cases.into_iter().partition(is_known);
    if !cases.is_empty() {
        cases.iter_mut().for_each(|case| case.parts.push(schema));
        for inner in schema
            .target(budget)?
            .into_iter()
            .chain(schema.list("allOf"))
        {
            cases = narrow(cases, inner, budget)?;
        }
        for keyword in ["anyOf", "oneOf"]
            .into_iter()
            .filter(|k| schema.get(k).is_some())
        {
            let mut split = Vec::new();
            for branch in schema.list(keyword) {
                split.extend(narrow(cases.clone(), branch, budget)?);
            }
            cases = split;
        }
    }
    cases.extend(known);
    budget.ascend();
    Ok(cases)
}

pub(super) fn listed_values(schema: Node<'_>) -> Option<&[Value]> {
    let constant = schema.value.get("const").map(std::slice::from_ref);
    constant.or_else(|| Some(schema.value.get("enum")?.as_array()?))
}

pub(super) fn has_type(schema: Node, wanted: &str) -> bool {
    let covers = |name: &Value| name == wanted || name == "number" && wanted == "integer";
    match schema.value.get("type") {
        None => true,
        Some(Value::Array(names)) => names.iter().take(TYPES.len()).any(covers),
        Some(name) => covers(name),
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|n| n.fract() != 0.0) => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
