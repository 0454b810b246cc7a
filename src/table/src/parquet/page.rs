//! The contents of a data page before its compression: repetition levels, definition levels and
//! plain values.

use super::Column;
use crate::BlockError;
use crate::varint::{Cursor, put_unsigned};

#[derive(Default)]
struct LevelWriter {
    runs: Vec<u8>,
    level: u8,
    count: u64,
}

impl LevelWriter {
    #[inline]
    fn push(&mut self, level: u8) {
        if level != self.level {
            self.end_run();
            self.level = level;
        }
        self.count += 1;
    }

    fn end_run(&mut self) {
        if self.count > 0 {
            put_unsigned(&mut self.runs, std::mem::take(&mut self.count) << 1);
            self.runs.push(self.level);
        }
    }

    fn write(mut self, out: &mut Vec<u8>) {
        self.end_run();
        out.extend((self.runs.len() as u32).to_le_bytes());
        out.extend(self.runs);
    }
}

#[derive(Default)]
pub(crate) struct PageWriter {
    repetitions: LevelWriter,
    definitions: LevelWriter,
    values: Vec<u8>,
}

impl PageWriter {
    /// The next entry. Levels that the column lacks are not written.
    #[inline]
    pub fn levels(&mut self, repetition: u8, definition: u8) {
        self.repetitions.push(repetition);
        self.definitions.push(definition);
    }

    #[inline]
    pub fn number<const N: usize>(&mut self, little_endian: [u8; N]) {
        self.values.extend_from_slice(&little_endian);
    }

    #[inline]
    pub fn binary(&mut self, bytes: &[u8]) {
        self.number((bytes.len() as u32).to_le_bytes());
        self.values.extend_from_slice(bytes);
    }

    /// The entry of an optional column at the top of the schema.
    #[inline]
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        self.definitions.push(bytes.is_some().into());
        if let Some(bytes) = bytes {
            self.binary(bytes);
        }
    }

    pub fn value_bytes(&self) -> usize {
        self.values.len()
    }

    pub fn finish(self, column: Column) -> Vec<u8> {
        let mut page = Vec::new();
        if column.has_repetitions() {
            self.repetitions.write(&mut page);
        }
        if column.has_definitions() {
            self.definitions.write(&mut page);
        }
        page.extend(self.values);
        page
    }
}

#[derive(Default)]
pub(crate) struct LevelReader<'a> {
    runs: Cursor<'a>,
    level: u8,
    count: u64,
}

impl<'a> LevelReader<'a> {
    fn open(page: &mut Cursor<'a>) -> Result<Self, BlockError> {
        let bytes = u32::from_le_bytes(page.array()?);
        Ok(Self {
            runs: Cursor(page.take(bytes as usize)?),
            ..Self::default()
        })
    }

    /// `None` at the end.
    #[inline]
    pub fn peek(&mut self) -> Result<Option<u8>, BlockError> {
        while self.count == 0 {
            if self.runs.0.is_empty() {
                return Ok(None);
            }
            self.count = self.runs.unsigned()? >> 1;
            [self.level] = self.runs.array()?;
        }
        Ok(Some(self.level))
    }

    #[inline]
    pub fn take(&mut self) -> Result<u8, BlockError> {
        let level = self.peek()?.ok_or(BlockError::Truncated)?;
        self.count -= 1;
        Ok(level)
    }
}

pub(crate) struct PageReader<'a> {
    pub repetitions: LevelReader<'a>,
    pub definitions: LevelReader<'a>,
    values: Cursor<'a>,
}

impl<'a> PageReader<'a> {
    /// An empty page has no entries.
    pub fn open(column: Column, page: &'a [u8]) -> Result<Self, BlockError> {
        let mut values = Cursor(page);
        let mut levels = |is_present: bool| {
            if is_present && !page.is_empty() {
                LevelReader::open(&mut values)
            } else {
                Ok(LevelReader::default())
            }
        };
        Ok(Self {
            repetitions: levels(column.has_repetitions())?,
            definitions: levels(column.has_definitions())?,
            values,
        })
    }

    #[inline]
    pub fn long(&mut self) -> Result<i64, BlockError> {
        self.values.array().map(i64::from_le_bytes)
    }

    #[inline]
    pub fn binary(&mut self) -> Result<&'a [u8], BlockError> {
        let bytes = u32::from_le_bytes(self.values.array()?);
        self.values.take(bytes as usize)
    }

    #[inline]
    pub fn optional(&mut self) -> Result<Option<&'a [u8]>, BlockError> {
        match self.definitions.take()? {
            0 => Ok(None),
            _ => self.binary().map(Some),
        }
    }
}
