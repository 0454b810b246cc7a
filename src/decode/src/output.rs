//! The JSON of one record. A few bytes can stand for any number of empty elements, so a write fails
//! beyond a size, and that ends the decoder.

use std::io::{self, Write};

use serde::Serialize;

use crate::{DecodeError, MAX_DEPTH};

const MAX_OUTPUT_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Output(Vec<u8>);

impl Output {
    pub fn value(&mut self, value: &(impl Serialize + ?Sized)) -> serde_json::Result<()> {
        serde_json::to_writer(self, value)
    }

    pub fn into_text(self) -> Result<String, DecodeError> {
        String::from_utf8(self.0).map_err(DecodeError::new)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_OUTPUT_BYTES {
            let reason = format!("its JSON is larger than {} MiB", MAX_OUTPUT_BYTES >> 20);
            return Err(io::Error::other(reason));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn too_deep() -> DecodeError {
    DecodeError::new(format!("it is nested more than {MAX_DEPTH} levels deep"))
}
