//! Writes Thrift's compact protocol, in which Parquet has its page headers and its footer.

use crate::varint::{put_signed, put_unsigned};

const TRUE: u8 = 1;
pub(super) const I32: u8 = 5;
const I64: u8 = 6;
pub(super) const BINARY: u8 = 8;
const LIST: u8 = 9;
pub(super) const STRUCT: u8 = 12;

/// The fields of one struct. Their ids must ascend, in steps of at most 15.
pub(super) struct Fields<'a> {
    out: &'a mut Vec<u8>,
    last_id: u8,
}

pub(super) fn put_struct(out: &mut Vec<u8>, write: impl FnOnce(&mut Fields<'_>)) {
    write(&mut Fields { out, last_id: 0 });
    out.push(0);
}

pub(super) fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    put_unsigned(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

impl Fields<'_> {
    pub fn set(&mut self, id: u8) {
        self.begin(id, TRUE);
    }

    pub fn i32(&mut self, id: u8, value: i32) {
        self.begin(id, I32);
        put_signed(self.out, value.into());
    }

    pub fn i64(&mut self, id: u8, value: i64) {
        self.begin(id, I64);
        put_signed(self.out, value);
    }

    pub fn binary(&mut self, id: u8, bytes: &[u8]) {
        self.begin(id, BINARY);
        put_binary(self.out, bytes);
    }

    pub fn nested(&mut self, id: u8, write: impl FnOnce(&mut Fields<'_>)) {
        self.begin(id, STRUCT);
        put_struct(self.out, write);
    }

    /// The caller appends `count` elements of this kind to the result.
    pub fn list(&mut self, id: u8, kind: u8, count: usize) -> &mut Vec<u8> {
        self.begin(id, LIST);
        if count < 15 {
            self.out.push((count as u8) << 4 | kind);
        } else {
            self.out.push(0xf0 | kind);
            put_unsigned(self.out, count as u64);
        }
        self.out
    }

    fn begin(&mut self, id: u8, kind: u8) {
        debug_assert!((1..=15).contains(&(id - self.last_id)));
        self.out.push((id - self.last_id) << 4 | kind);
        self.last_id = id;
    }
}
