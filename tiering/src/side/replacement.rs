//! A side object that a scrub has rebuilt under the key of a lost one.
//!
//! The lost bytes cannot be made again, and manifest pages, clones and restore points all record
//! their checksum. So the replacement names that checksum, and ends with its own. Padding makes it
//! at least as long as the lost object, so that a read of the recorded range succeeds.

use bytes::{Buf, Bytes};

use super::{MAGIC, SectionKind, SideBuilder, SideObject};
use crate::crc32c;

impl SideBuilder {
    /// Replaces the object with this length and CRC-32C.
    pub fn build_replacement(self, (length, crc): (u64, u32)) -> Bytes {
        let lost = [length.to_be_bytes().as_slice(), &crc.to_be_bytes()].concat();
        let mut all = Self::default().section(SectionKind::Replaces, lost);
        all.sections.extend(self.sections);
        let mut object = Vec::from(all.build());
        object.resize(object.len().max(length as usize), 0);
        object.extend(crc32c(&object).to_be_bytes());
        object.into()
    }
}

/// Whether the first bytes of an object are those of a replacement.
pub fn is_replacement(front: &[u8]) -> bool {
    front.strip_prefix(MAGIC).and_then(|table| table.get(4..8))
        == Some(&(SectionKind::Replaces as u32).to_be_bytes())
}

/// The length and the CRC-32C of the lost object, if `object` is an intact replacement.
pub fn replaced_by(object: &Bytes) -> Option<(u64, u32)> {
    object
        .split_last_chunk()
        .filter(|(body, crc)| is_replacement(body) && crc32c(body).to_be_bytes() == **crc)?;
    let mut lost = SideObject::decode_unrecorded(object)
        .ok()?
        .section(SectionKind::Replaces)?;
    Some((lost.try_get_u64().ok()?, lost.try_get_u32().ok()?))
}
