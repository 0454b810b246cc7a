//! Bounds the time and the stack of one request.

use super::Invalid;

/// About a tenth of a second.
const STEPS: usize = 3_000_000;
/// The texts that one request parses. A transitive check parses every version of its subject.
const TEXT_BYTES: usize = 32 << 20;
const MAX_DEPTH: usize = 2000;
const BYTES_PER_STEP: usize = 16;

pub(crate) struct Budget {
    steps: usize,
    text_bytes: usize,
    depth: usize,
    is_exhausted: bool,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            steps: STEPS,
            text_bytes: TEXT_BYTES,
            depth: 0,
            is_exhausted: false,
        }
    }
}

impl Budget {
    /// Whether an error came from this budget, and so says nothing about a schema's validity.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Invalid> {
        let left = self.steps.checked_sub(steps);
        self.steps = self.require(left, "the schemas are too complex to check")?;
        Ok(())
    }

    /// For copying, hashing or comparing a name.
    pub(super) fn spend_on(&mut self, text: &str) -> Result<(), Invalid> {
        self.spend(1 + text.len() / BYTES_PER_STEP)
    }

    pub(super) fn read(&mut self, bytes: usize) -> Result<(), Invalid> {
        let left = self.text_bytes.checked_sub(bytes);
        let reason = "the versions to check are too large together; choose a level that is not transitive, or delete old versions";
        self.text_bytes = self.require(left, reason)?;
        Ok(())
    }

    /// Charges the work that another budget has paid for. This budget may be exhausted afterwards.
    pub(super) fn charge(&mut self, other: &Self) {
        let steps = self.spend(STEPS - other.steps);
        self.is_exhausted |= steps.and(self.read(TEXT_BYTES - other.text_bytes)).is_err();
    }

    /// Precedes a recursive call, which [`Budget::ascend`] follows.
    pub(super) fn descend(&mut self) -> Result<(), Invalid> {
        let deeper = Some(self.depth + 1).filter(|depth| *depth <= MAX_DEPTH);
        self.depth = self.require(deeper, "the schemas are nested too deeply to check")?;
        self.spend(1)
    }

    pub(super) fn ascend(&mut self) {
        self.depth = self.depth.saturating_sub(1);
    }

    fn require(&mut self, value: Option<usize>, reason: &str) -> Result<usize, Invalid> {
        self.is_exhausted |= value.is_none();
        value.ok_or_else(|| reason.into())
    }
}
