//! Records as the rows of a row group, in both directions.

use strandline_wire::batch::RecordView;

use super::plain::HeaderPair;
use super::{BlockError, MAX_SECTION_BYTES};
use crate::parquet::{COLUMNS, Column, PageReader, PageWriter, RowBounds};

/// The end of the year 9999. SQL engines fail on later times.
const MAX_TIMESTAMP_MS: i64 = 253_402_300_799_999;
const MICROS_PER_MS: i64 = 1000;

/// Gives a record its `value_json`.
pub trait JsonRenderer {
    /// Must not wait. `None` is SQL's null.
    fn render(&mut self, record: &RecordView<'_>) -> Option<String>;
}

/// Whether a row can have this timestamp. Otherwise its timestamp is null.
pub(super) fn is_row_timestamp(timestamp_ms: i64) -> bool {
    (0..=MAX_TIMESTAMP_MS).contains(&timestamp_ms)
}

/// A value with a schema id begins with a zero byte, and is valid UTF-8 only by chance.
fn is_text(value: &[u8]) -> bool {
    value.first() != Some(&0) && str::from_utf8(value).is_ok()
}

pub(crate) fn widened(bounds: Option<(i64, i64)>, value: i64) -> (i64, i64) {
    bounds.map_or((value, value), |(least, greatest)| {
        (least.min(value), greatest.max(value))
    })
}

#[derive(Default)]
pub(super) struct RowWriter {
    pages: [PageWriter; COLUMNS],
    pub bounds: RowBounds,
    /// The entries of each of the two header columns.
    pub header_entries: usize,
}

impl RowWriter {
    /// `timestamp_ms` is the one that a consumer sees.
    pub fn push(
        &mut self,
        partition: i32,
        record: &RecordView<'_>,
        timestamp_ms: i64,
        renderer: Option<&mut (dyn JsonRenderer + '_)>,
    ) {
        let [
            partitions,
            offsets,
            timestamps,
            keys,
            texts,
            binaries,
            header_keys,
            header_values,
            jsons,
        ] = &mut self.pages;
        let bounds = &mut self.bounds;
        bounds.rows += 1;
        partitions.number(partition.to_le_bytes());
        offsets.number(record.offset.to_le_bytes());
        bounds.offsets = Some(widened(bounds.offsets, record.offset));
        if is_row_timestamp(timestamp_ms) {
            let micros = timestamp_ms * MICROS_PER_MS;
            timestamps.levels(0, 1);
            timestamps.number(micros.to_le_bytes());
            bounds.timestamps = Some(widened(bounds.timestamps, micros));
        } else {
            timestamps.levels(0, 0);
            bounds.null_timestamps += 1;
        }
        keys.optional(record.key);
        let text = record.value.filter(|value| is_text(value));
        texts.optional(text);
        binaries.optional(record.value.filter(|_| text.is_none()));
        let mut count = 0;
        for (key, value) in record.headers() {
            let repetition = u8::from(count > 0);
            header_keys.levels(repetition, 1);
            header_keys.binary(String::from_utf8_lossy(key).as_bytes());
            header_values.levels(repetition, 1 + u8::from(value.is_some()));
            value.inspect(|value| header_values.binary(value));
            count += 1;
        }
        if count == 0 {
            header_keys.levels(0, 0);
            header_values.levels(0, 0);
        }
        self.header_entries += count.max(1);
        let json = renderer
            .filter(|_| jsons.value_bytes() < MAX_SECTION_BYTES)
            .and_then(|renderer| renderer.render(record));
        jsons.optional(json.as_ref().map(String::as_bytes));
    }

    /// The pages before their compression.
    pub fn into_pages(self) -> impl Iterator<Item = (Column, Vec<u8>)> {
        let pages = Column::ALL.into_iter().zip(self.pages);
        pages.map(|(column, page)| (column, page.finish(column)))
    }
}

pub(super) struct Row<'a> {
    pub offset: i64,
    /// 0 for null.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

pub(super) struct RowReader<'a> {
    offsets: PageReader<'a>,
    timestamps: PageReader<'a>,
    keys: PageReader<'a>,
    texts: PageReader<'a>,
    binaries: PageReader<'a>,
    header_keys: PageReader<'a>,
    header_values: PageReader<'a>,
    /// Of the last row.
    pub headers: Vec<HeaderPair<'a>>,
}

impl<'a> RowReader<'a> {
    /// Whether batches are rebuilt from this column.
    pub fn needs(column: Column) -> bool {
        !matches!(column, Column::Partition | Column::ValueJson)
    }

    pub fn open(pages: &'a [Vec<u8>; COLUMNS]) -> Result<Self, BlockError> {
        let [_, offsets, times, keys, texts, binaries, names, contents, _] = pages;
        Ok(Self {
            offsets: PageReader::open(Column::Offset, offsets)?,
            timestamps: PageReader::open(Column::Timestamp, times)?,
            keys: PageReader::open(Column::Key, keys)?,
            texts: PageReader::open(Column::Value, texts)?,
            binaries: PageReader::open(Column::ValueBytes, binaries)?,
            header_keys: PageReader::open(Column::HeaderKey, names)?,
            header_values: PageReader::open(Column::HeaderValue, contents)?,
            headers: Vec::new(),
        })
    }

    #[inline]
    pub fn next_row(&mut self) -> Result<Row<'a>, BlockError> {
        self.headers.clear();
        loop {
            self.header_keys.repetitions.take()?;
            let value_level = self.header_values.definitions.take()?;
            if self.header_keys.definitions.take()? == 0 {
                break;
            }
            let key = self.header_keys.binary()?;
            let value = (value_level == 2).then(|| self.header_values.binary());
            self.headers.push((key, value.transpose()?));
            if self.header_keys.repetitions.peek()? != Some(1) {
                break;
            }
        }
        Ok(Row {
            offset: self.offsets.long()?,
            timestamp_ms: match self.timestamps.definitions.take()? {
                0 => 0,
                _ => self.timestamps.long()? / MICROS_PER_MS,
            },
            key: self.keys.optional()?,
            value: self.texts.optional()?.or(self.binaries.optional()?),
        })
    }
}
