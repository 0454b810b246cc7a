//! The keywords that bound a number, or the size of a string, an array or an object.

use std::cmp::Ordering;

use serde_json::{Number, Value};

use super::Node;
use super::writer::Case;

/// Whether every value of the case is within the reader's bound. `None` for another keyword.
pub(super) fn is_within(reader: Node, keyword: &str, case: &Case) -> Option<bool> {
    let (bounded, is_upper) = match keyword {
        "minimum" | "exclusiveMinimum" | "multipleOf" => ("number", false),
        "maximum" | "exclusiveMaximum" => ("number", true),
        "minLength" | "maxLength" => ("string", keyword == "maxLength"),
        "minItems" | "maxItems" => ("array", keyword == "maxItems"),
        "minProperties" | "maxProperties" => ("object", keyword == "maxProperties"),
        _ => return None,
    };
    let applies = case.of_type == bounded || case.of_type == "integer" && bounded == "number";
    let Some(limit) = Bound::of(reader, keyword).filter(|_| applies) else {
        return Some(true);
    };
    if keyword == "multipleOf" {
        let own = case.get(keyword).filter_map(|step| step.value.as_f64());
        let mut steps = own.chain((case.of_type == "integer").then_some(1.0));
        return Some(steps.any(|step| is_multiple(step, limit.number.as_f64().unwrap_or(0.0))));
    }
    let keywords = match (bounded, is_upper) {
        ("number", true) => ["maximum", "exclusiveMaximum"],
        ("number", false) => ["minimum", "exclusiveMinimum"],
        _ => [keyword; 2],
    };
    let inside = if is_upper {
        Ordering::Less
    } else {
        Ordering::Greater
    };
    let holds = |own: Bound| match order(&own.number, &limit.number) {
        Some(Ordering::Equal) => own.is_exclusive || !limit.is_exclusive,
        other => other == Some(inside),
    };
    let exactly = |number| Bound {
        number,
        is_exclusive: false,
    };
    let declared = case
        .parts
        .iter()
        .flat_map(|part| keywords.map(|k| Bound::of(*part, k)));
    let implied = (bounded != "number" && !is_upper).then(|| exactly(0.into()));
    let each_holds = |values: Vec<&Value>| {
        values
            .into_iter()
            .all(|v| measure(v).map(exactly).is_some_and(holds))
    };
    Some(declared.flatten().chain(implied).any(holds) || case.values().is_some_and(each_holds))
}

struct Bound {
    number: Number,
    is_exclusive: bool,
}

impl Bound {
    fn of(schema: Node, keyword: &str) -> Option<Self> {
        // In draft 4, a boolean makes `minimum` or `maximum` exclusive.
        let flag = match keyword {
            "minimum" => schema.get("exclusiveMinimum"),
            "maximum" => schema.get("exclusiveMaximum"),
            _ => None,
        };
        Some(Self {
            number: schema.value.get(keyword)?.as_number()?.clone(),
            is_exclusive: keyword.starts_with("exclusive")
                || flag.is_some_and(|flag| flag.value == true),
        })
    }
}

fn order(one: &Number, other: &Number) -> Option<Ordering> {
    match one.as_i128().zip(other.as_i128()) {
        Some((one, other)) => Some(one.cmp(&other)),
        None => one.as_f64()?.partial_cmp(&other.as_f64()?),
    }
}

fn measure(value: &Value) -> Option<Number> {
    match value {
        Value::Number(number) => Some(number.clone()),
        Value::String(text) => Some(text.chars().count().into()),
        Value::Array(items) => Some(items.len().into()),
        Value::Object(properties) => Some(properties.len().into()),
        Value::Null | Value::Bool(_) => None,
    }
}

/// Steps such as 0.01 have no exact binary form.
fn is_multiple(step: f64, of: f64) -> bool {
    let quotient = step * of.recip();
    quotient.round() >= 1.0 && (quotient - quotient.round()).abs() < 1e-9
}
