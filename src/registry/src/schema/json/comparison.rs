//! Decides whether a reader's schema accepts every document of a writer's.
//!
//! The check is structural, and errs towards "incompatible": each keyword of the reader must follow
//! from the writer's keywords. Three rules follow other registries instead. A required property may
//! be new if it has a default, `oneOf` counts as `anyOf`, and `format` is an annotation.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::pattern::Pattern;
use super::writer::{Case, has_type, listed_values};
use super::{JsonSchema, Node, Targets, bounds};
use crate::schema::{Budget, Invalid};

pub(in crate::schema) fn compare(
    reader: &JsonSchema,
    writer: &JsonSchema,
    budget: &mut Budget,
) -> Result<Vec<String>, Invalid> {
    let reader = Targets::of(reader, budget)?;
    let writer = Targets::of(writer, budget)?;
    let mut comparison = Comparison {
        budget,
        assumed: HashSet::new(),
        assumptions: Vec::new(),
        entered: Vec::new(),
        patterns: HashMap::new(),
    };
    match comparison.accepts(reader.root(), &[writer.root()]) {
        Ok(()) => Ok(Vec::new()),
        Err(Failure::Incompatible(mut path, reason)) => {
            path.push("#".into());
            path.reverse();
            Ok(vec![format!("{}: {reason}", path.join("/"))])
        }
        Err(Failure::Invalid(reason)) => Err(reason),
    }
}

pub(super) enum Failure {
    /// With the path to the place, from the inside out.
    Incompatible(Vec<String>, String),
    Invalid(Invalid),
}

impl From<Invalid> for Failure {
    fn from(reason: Invalid) -> Self {
        Self::Invalid(reason)
    }
}

pub(super) type Verdict = Result<(), Failure>;

pub(super) fn require(holds: bool, reason: impl FnOnce() -> String) -> Verdict {
    holds
        .then_some(())
        .ok_or_else(|| Failure::Incompatible(Vec::new(), reason()))
}

pub(super) fn below(step: &str, mut verdict: Verdict) -> Verdict {
    if let Err(Failure::Incompatible(path, _)) = &mut verdict {
        path.push(step.chars().take(100).collect());
    }
    verdict
}

pub(super) struct Comparison<'a, 'b> {
    pub budget: &'b mut Budget,
    /// The addresses of a reader and its writers that are compatible, or are being compared.
    assumed: HashSet<Vec<usize>>,
    /// The same in their order, because a failure withdraws all later ones.
    assumptions: Vec<Vec<usize>>,
    /// The reader's schemas that apply to the current value.
    entered: Vec<usize>,
    /// `None` for a pattern that does not compile.
    pub patterns: HashMap<&'a str, Option<Pattern>>,
}

impl<'a> Comparison<'a, '_> {
    /// Whether `reader` accepts each value that satisfies all `writers`.
    pub fn accepts(&mut self, reader: Node<'a>, writers: &[Node<'a>]) -> Verdict {
        self.budget.spend(1 + writers.len())?;
        let pair: Vec<_> = std::iter::once(&reader)
            .chain(writers)
            .map(|node| node.address())
            .collect();
        if reader.value == true || !self.assumed.insert(pair.clone()) {
            return Ok(());
        }
        let earlier = self.assumptions.len();
        self.assumptions.push(pair);
        let entered = std::mem::take(&mut self.entered);
        let verdict = self.accepts_cases(reader, writers);
        self.entered = entered;
        if verdict.is_err() {
            for pair in self.assumptions.split_off(earlier) {
                self.assumed.remove(&pair);
            }
        }
        verdict
    }

    fn accepts_cases(&mut self, reader: Node<'a>, writers: &[Node<'a>]) -> Verdict {
        // Several lists of alternatives multiply the cases, so an unchanged schema is not split.
        if let [writer] = writers
            && writer.get("allOf").is_some()
            && self.is_same(reader, *writer)?
        {
            return Ok(());
        }
        let cases = Case::all_of(writers, self.budget)?;
        cases
            .iter()
            .try_for_each(|case| self.accepts_case(reader, case))
    }

    fn accepts_case(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        self.budget.spend(self.entered.len())?;
        if self.entered.contains(&reader.address()) {
            return Ok(());
        } else if let Some(target) = reader.replacement(self.budget)? {
            self.budget.descend()?;
            let verdict = self.accepts_case(target, case);
            self.budget.ascend();
            return verdict;
        }
        require(reader.value != false, || {
            "the writer may have a value, and the reader allows none".into()
        })?;
        require(has_type(reader, case.of_type), || {
            format!(
                "the writer allows the type {}, and the reader does not",
                case.of_type
            )
        })?;
        self.budget.descend()?;
        self.entered.push(reader.address());
        let mut keywords = reader.value.as_object().into_iter().flatten();
        let verdict = keywords
            .try_for_each(|(keyword, value)| self.follows(reader, keyword, reader.at(value), case));
        self.entered.pop();
        self.budget.ascend();
        verdict
    }

    /// Whether one keyword of the reader follows from the writer's case.
    fn follows(
        &mut self,
        reader: Node<'a>,
        keyword: &str,
        value: Node<'a>,
        case: &Case<'a>,
    ) -> Verdict {
        let listed = case.parts.iter().filter_map(|part| listed_values(*part));
        self.budget
            .spend(1 + case.parts.len() + listed.map(<[Value]>::len).sum::<usize>())?;
        let is_stricter = || format!("the reader's \"{keyword}\" is new or stricter");
        if let Some(is_within) = bounds::is_within(reader, keyword, case) {
            return require(is_within, is_stricter);
        }
        match (keyword, case.of_type) {
            ("$ref", _) => {
                let target = reader.target(self.budget)?;
                target.map_or(Ok(()), |target| self.accepts_case(target, case))
            }
            ("allOf", _) => reader
                .list(keyword)
                .try_for_each(|part| self.accepts_case(part, case)),
            ("anyOf" | "oneOf", _) => self.any_accepts(reader, keyword, case),
            ("enum" | "const", _) => self.lists_values(reader, case),
            ("not", _) => {
                for excluded in case.get(keyword) {
                    match self.accepts(excluded, &[value]) {
                        Err(Failure::Incompatible(..)) => {}
                        verdict => return verdict,
                    }
                }
                let others = Case::all_of(&[value], self.budget)?;
                require(
                    others.iter().all(|other| other.of_type != case.of_type),
                    is_stricter,
                )
            }
            ("uniqueItems", "array") if value.value == false => Ok(()),
            ("items" | "prefixItems" | "additionalItems", "array") => {
                self.accepts_items(reader, case)
            }
            ("unevaluatedItems", "array") if !has_applicators(reader) => {
                self.accepts_items(reader, case)
            }
            ("required", "object") => self.has_required(reader, case),
            ("properties", "object") => self.accepts_properties(reader, case),
            ("patternProperties", "object") => self.accepts_patterns(reader, case),
            ("additionalProperties", "object") => self.accepts_others(reader, value, case),
            ("unevaluatedProperties", "object") if !has_applicators(reader) => {
                self.accepts_others(reader, value, case)
            }
            ("dependencies" | "dependentRequired" | "dependentSchemas", "object") => {
                self.has_dependencies(reader, keyword, case)
            }
            // These depend on all other keywords of their schema.
            ("unevaluatedItems", "array") | ("unevaluatedProperties", "object")
                if value.value != true =>
            {
                self.is_unchanged(reader, None, keyword, case)
            }
            ("then" | "else", _) if reader.get("if").is_some() => {
                self.is_unchanged(reader, Some(&["if", keyword]), keyword, case)
            }
            ("contains", "array")
                if case
                    .get("minContains")
                    .any(|least| least.value.as_f64() == Some(0.0)) =>
            {
                self.is_unchanged(reader, Some(&[keyword, "minContains"]), keyword, case)
            }
            // The target may be anywhere in the documents.
            ("$dynamicRef" | "$recursiveRef", _) => {
                self.is_unchanged(reader, Some(&[keyword]), keyword, case)?;
                let roots = case
                    .parts
                    .first()
                    .map(|part| (reader.targets.root(), part.targets.root()));
                let is_same = roots.map_or(Ok(false), |(own, other)| self.is_same(own, other))?;
                require(is_same, || {
                    format!("the target of \"{keyword}\" may have changed")
                })
            }
            ("pattern", "string")
            | ("uniqueItems" | "contains" | "minContains" | "maxContains", "array")
            | ("propertyNames", "object") => {
                self.is_unchanged(reader, Some(&[keyword]), keyword, case)
            }
            _ => Ok(()),
        }
    }

    fn any_accepts(&mut self, reader: Node<'a>, keyword: &str, case: &Case<'a>) -> Verdict {
        let mut deepest = (
            Vec::new(),
            format!(
                "no branch of the reader's \"{keyword}\" accepts the writer's {}",
                case.of_type
            ),
        );
        for branch in reader.list(keyword) {
            match self.accepts_case(branch, case) {
                Err(Failure::Incompatible(path, reason)) if path.len() > deepest.0.len() => {
                    deepest = (path, reason);
                }
                Err(Failure::Incompatible(..)) => {}
                verdict => return verdict,
            }
        }
        Err(Failure::Incompatible(deepest.0, deepest.1))
    }

    fn lists_values(&mut self, reader: Node<'a>, case: &Case<'a>) -> Verdict {
        let mut allowed = HashSet::new();
        for value in listed_values(reader).unwrap_or_default() {
            allowed.insert(self.text_of(value)?);
        }
        let written = case.values();
        require(written.is_some(), || {
            "the reader lists its values, and the writer does not".into()
        })?;
        for value in written.into_iter().flatten() {
            let text = self.text_of(value)?;
            require(allowed.contains(&text), || {
                format!("the reader does not allow the writer's value {text}")
            })?;
        }
        Ok(())
    }

    fn text_of(&mut self, value: &Value) -> Result<String, Invalid> {
        let text = value.to_string();
        self.budget.spend_on(&text)?;
        Ok(text)
    }

    /// For keywords that are not analysed: one part of the writer must have the same `keywords`,
    /// or be the same as a whole.
    fn is_unchanged(
        &mut self,
        reader: Node<'a>,
        keywords: Option<&[&str]>,
        keyword: &str,
        case: &Case<'a>,
    ) -> Verdict {
        for part in &case.parts {
            let pairs: Option<Vec<_>> = match keywords {
                Some(keywords) => keywords
                    .iter()
                    .map(|k| reader.get(k).zip(part.get(k)))
                    .collect(),
                None => Some(vec![(reader, *part)]),
            };
            let mut is_same = pairs.is_some();
            for (own, other) in pairs.into_iter().flatten() {
                is_same = is_same && self.is_same(own, other)?;
            }
            if is_same {
                return Ok(());
            }
        }
        require(false, || {
            format!(
                "the reader's \"{keyword}\" is new or has changed, and its effect is not analysed"
            )
        })
    }

    /// Equality that also follows each `$ref`.
    fn is_same(&mut self, one: Node<'a>, other: Node<'a>) -> Result<bool, Invalid> {
        let mut seen = HashSet::new();
        let mut waiting = vec![(one, other)];
        while let Some((one, other)) = waiting.pop() {
            self.budget
                .spend_on(one.value.as_str().unwrap_or_default())?;
            let pair = |(own, others)| (one.at(own), other.at(others));
            match (one.value, other.value) {
                (Value::Object(own), Value::Object(others)) if own.len() == others.len() => {
                    own.keys().try_for_each(|key| self.budget.spend_on(key))?;
                    if !own.keys().eq(others.keys()) {
                        return Ok(false);
                    }
                    if let Some((own, others)) =
                        one.target(self.budget)?.zip(other.target(self.budget)?)
                        && seen.insert((own.address(), others.address()))
                    {
                        waiting.push((own, others));
                    }
                    waiting.extend(own.values().zip(others.values()).map(pair));
                }
                (Value::Array(own), Value::Array(others)) if own.len() == others.len() => {
                    self.budget.spend(own.len())?;
                    waiting.extend(own.iter().zip(others).map(pair));
                }
                (own, others) if own == others => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Whether other schemas apply to the same value.
pub(super) fn has_applicators(schema: Node) -> bool {
    let keywords = [
        "$ref",
        "allOf",
        "anyOf",
        "oneOf",
        "if",
        "dependentSchemas",
        "contains",
    ];
    keywords.iter().any(|keyword| schema.get(keyword).is_some())
}
