//! Page headers and the footer. The numbers are those of `parquet.thrift`.

use super::thrift::{BINARY, Fields, I32, STRUCT, put_binary, put_struct};
use super::{COLUMNS, Column, MAGIC};
use crate::varint::put_signed;

const INT32: i32 = 1;
const INT64: i32 = 2;
const BYTE_ARRAY: i32 = 6;
const REQUIRED: i32 = 0;
const OPTIONAL: i32 = 1;
const REPEATED: i32 = 2;
const PLAIN: i32 = 0;
const RLE: i32 = 3;
const ZSTD: i32 = 6;
const DATA_PAGE: i32 = 0;

#[derive(Clone, Copy)]
enum Element {
    Number(i32),
    Timestamp,
    Binary,
    Text,
    Group { children: i32 },
    List,
}

/// The schema below its root, depth first: name, repetition, type and field id.
const SCHEMA: [(&str, i32, Element, Option<i32>); 12] = [
    ("partition", REQUIRED, Element::Number(INT32), Some(1)),
    ("offset", REQUIRED, Element::Number(INT64), Some(2)),
    ("timestamp", OPTIONAL, Element::Timestamp, Some(3)),
    ("key", OPTIONAL, Element::Binary, Some(4)),
    ("value", OPTIONAL, Element::Text, Some(5)),
    ("value_bytes", OPTIONAL, Element::Binary, Some(6)),
    ("headers", REQUIRED, Element::List, Some(7)),
    ("list", REPEATED, Element::Group { children: 1 }, None),
    ("element", REQUIRED, Element::Group { children: 2 }, Some(9)),
    ("key", REQUIRED, Element::Text, Some(10)),
    ("value", OPTIONAL, Element::Binary, Some(11)),
    ("value_json", OPTIONAL, Element::Text, Some(8)),
];
const TOP_FIELDS: i32 = 8;

fn physical_type_and_path(column: Column) -> (i32, &'static [&'static str]) {
    match column {
        Column::Partition => (INT32, &["partition"]),
        Column::Offset => (INT64, &["offset"]),
        Column::Timestamp => (INT64, &["timestamp"]),
        Column::Key => (BYTE_ARRAY, &["key"]),
        Column::Value => (BYTE_ARRAY, &["value"]),
        Column::ValueBytes => (BYTE_ARRAY, &["value_bytes"]),
        Column::HeaderKey => (BYTE_ARRAY, &["headers", "list", "element", "key"]),
        Column::HeaderValue => (BYTE_ARRAY, &["headers", "list", "element", "value"]),
        Column::ValueJson => (BYTE_ARRAY, &["value_json"]),
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PageSizes {
    pub header_bytes: usize,
    pub stored_bytes: usize,
    pub plain_bytes: usize,
    /// With the nulls and the empty lists.
    pub entries: usize,
}

/// The least and the greatest values of a row group, by which queries skip it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RowBounds {
    pub rows: u64,
    pub offsets: Option<(i64, i64)>,
    /// In microseconds.
    pub timestamps: Option<(i64, i64)>,
    pub null_timestamps: u64,
}

pub(crate) fn page_header(sizes: PageSizes) -> Vec<u8> {
    let mut out = Vec::new();
    put_struct(&mut out, |header| {
        header.i32(1, DATA_PAGE);
        header.i32(2, sizes.plain_bytes as i32);
        header.i32(3, sizes.stored_bytes as i32);
        header.nested(5, |page| {
            page.i32(1, sizes.entries as i32);
            page.i32(2, PLAIN);
            page.i32(3, RLE);
            page.i32(4, RLE);
        });
    });
    out
}

#[derive(Default)]
pub(crate) struct Footer {
    /// The encoded elements of the list of row groups.
    row_groups: Vec<u8>,
    count: usize,
    rows: u64,
}

impl Footer {
    /// `position` is that of the first page's header in the file.
    pub fn add_row_group(
        &mut self,
        partition: i32,
        position: u64,
        pages: &[PageSizes; COLUMNS],
        bounds: RowBounds,
    ) {
        self.count += 1;
        self.rows += bounds.rows;
        let sum = |bytes: fn(&PageSizes) -> usize| {
            let all = pages.iter().map(|page| page.header_bytes + bytes(page));
            all.sum::<usize>() as i64
        };
        put_struct(&mut self.row_groups, |group| {
            let out = group.list(1, STRUCT, COLUMNS);
            let mut next = position as i64;
            for (column, page) in Column::ALL.into_iter().zip(pages) {
                put_struct(out, |chunk| {
                    chunk.i64(2, 0);
                    chunk.nested(3, |metadata| {
                        describe_chunk(metadata, column, page, next);
                        describe_values(metadata, column, partition, bounds);
                    });
                });
                next += (page.header_bytes + page.stored_bytes) as i64;
            }
            group.i64(2, sum(|page| page.plain_bytes));
            group.i64(3, bounds.rows as i64);
            group.i64(5, position as i64);
            group.i64(6, sum(|page| page.stored_bytes));
        });
    }

    /// The end of the file.
    pub fn finish(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_struct(&mut out, |file| {
            file.i32(1, 1);
            let elements = file.list(2, STRUCT, SCHEMA.len() + 1);
            put_struct(elements, |root| {
                root.binary(4, b"record");
                root.i32(5, TOP_FIELDS);
            });
            for element in SCHEMA {
                put_struct(elements, |fields| describe_element(fields, element));
            }
            file.i64(3, self.rows as i64);
            file.list(4, STRUCT, self.count).extend(&self.row_groups);
            file.binary(6, b"strandline version 1.0.0");
            // Readers ignore the bounds of a column that names no order.
            let orders = file.list(7, STRUCT, COLUMNS);
            for _ in 0..COLUMNS {
                put_struct(orders, |order| order.nested(1, |_| ()));
            }
        });
        out.extend((out.len() as u32).to_le_bytes());
        out.extend(MAGIC);
        out
    }
}

fn describe_chunk(metadata: &mut Fields<'_>, column: Column, page: &PageSizes, position: i64) {
    let (physical_type, path) = physical_type_and_path(column);
    metadata.i32(1, physical_type);
    let encodings = metadata.list(2, I32, 2);
    put_signed(encodings, PLAIN.into());
    put_signed(encodings, RLE.into());
    let names = metadata.list(3, BINARY, path.len());
    for name in path {
        put_binary(names, name.as_bytes());
    }
    metadata.i32(4, ZSTD);
    metadata.i64(5, page.entries as i64);
    metadata.i64(6, (page.header_bytes + page.plain_bytes) as i64);
    metadata.i64(7, (page.header_bytes + page.stored_bytes) as i64);
    metadata.i64(9, position);
}

/// Keys and values have no statistics, so the metadata reveal nothing of the records.
fn describe_values(metadata: &mut Fields<'_>, column: Column, partition: i32, bounds: RowBounds) {
    let (nulls, range, width) = match column {
        Column::Partition => (0, Some((partition.into(), partition.into())), 4),
        Column::Offset => (0, bounds.offsets, 8),
        Column::Timestamp => (bounds.null_timestamps, bounds.timestamps, 8),
        _ => return,
    };
    metadata.nested(12, |statistics| {
        statistics.i64(3, nulls as i64);
        if let Some((least, greatest)) = range {
            for (id, value) in [(5, greatest), (6, least)] {
                statistics.binary(id, value.to_le_bytes().get(..width).unwrap_or_default());
            }
        }
    });
}

fn describe_element(
    fields: &mut Fields<'_>,
    (name, repetition, element, field_id): (&str, i32, Element, Option<i32>),
) {
    match element {
        Element::Number(physical_type) => fields.i32(1, physical_type),
        Element::Timestamp => fields.i32(1, INT64),
        Element::Binary | Element::Text => fields.i32(1, BYTE_ARRAY),
        Element::Group { .. } | Element::List => {}
    }
    fields.i32(3, repetition);
    fields.binary(4, name.as_bytes());
    // Field 6 is the converted type, for readers that know no logical types.
    match element {
        Element::Group { children } => fields.i32(5, children),
        Element::List => {
            fields.i32(5, 1);
            fields.i32(6, 3);
        }
        Element::Text => fields.i32(6, 0),
        Element::Timestamp => fields.i32(6, 10),
        Element::Number(_) | Element::Binary => {}
    }
    if let Some(id) = field_id {
        fields.i32(9, id);
    }
    match element {
        Element::Text => fields.nested(10, |logical| logical.nested(1, |_| ())),
        Element::List => fields.nested(10, |logical| logical.nested(3, |_| ())),
        Element::Timestamp => fields.nested(10, |logical| logical.nested(8, microseconds_in_utc)),
        _ => {}
    }
}

fn microseconds_in_utc(timestamp: &mut Fields<'_>) {
    timestamp.set(1);
    timestamp.nested(2, |unit| unit.nested(2, |_| ()));
}
