//! A regular expression of `patternProperties`, whose compilation and matches are charged to a budget.

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::{Hir, HirKind};

use crate::schema::{Budget, Invalid};

const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The engine expands each class of characters before its own limit applies.
const MAX_TEXT_BYTES: usize = 1024;
const STEPS_PER_PATTERN: usize = 10_000;
const STEPS_PER_TEXT_BYTE: usize = 100;

pub(super) struct Pattern {
    regex: Regex,
    /// The engine may visit each of these states for each byte of a name.
    states: usize,
}

impl Pattern {
    /// `None` for a pattern that the linear-time engine rejects.
    pub fn compile(text: &str, budget: &mut Budget) -> Result<Option<Self>, Invalid> {
        // ECMA 262 has no flags, and folding the case of a large class is slow.
        let mut groups = text.split("(?").skip(1);
        if text.len() > MAX_TEXT_BYTES || groups.any(|group| !group.starts_with([':', '<'])) {
            return Ok(None);
        }
        budget.spend(STEPS_PER_PATTERN + STEPS_PER_TEXT_BYTE * text.len())?;
        let built = RegexBuilder::new(text)
            .size_limit(MAX_COMPILED_BYTES)
            .dfa_size_limit(MAX_COMPILED_BYTES)
            .build();
        Ok(built.ok().and_then(|regex| {
            let states = states_of(&regex_syntax::parse(text).ok()?);
            Some(Self { regex, states })
        }))
    }

    pub fn is_match(&self, name: &str, budget: &mut Budget) -> Result<bool, Invalid> {
        budget.spend(self.states.saturating_mul(1 + (name.len() >> 4)))?;
        Ok(self.regex.is_match(name))
    }
}

/// The parser limits the depth.
fn states_of(pattern: &Hir) -> usize {
    let kind = pattern.kind();
    let inner = kind.subs().iter().map(states_of);
    let inner = inner.fold(1, usize::saturating_add);
    match kind {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            inner.saturating_mul(copies as usize)
        }
        _ => inner,
    }
}
