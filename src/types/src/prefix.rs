//! The words in which a quorum and a bucket prefix compare their histories (ADR 20): generations,
//! and the upload numbers in segment ids. The decisions are in `strandline_tiering::ownership`.

use minicbor::{Decode, Encode};
use uuid::Uuid;

use crate::{RemoteFormat, RemoteLogSegmentId};

/// A point in the history of a prefix. The quorum commits a generation before a broker writes it to
/// the bucket, so a quorum that does not know the bucket's generation has lost commits.
///
/// The default, number 0, stands for no generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Generation {
    #[n(0)]
    pub number: u64,
    /// Random: two histories that have diverged may reach the same number.
    #[cbor(n(1), with = "crate::cbor::uuid")]
    pub id: Uuid,
}

/// The quorum's record of one prefix. Level 3.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PrefixHistory {
    #[n(0)]
    pub current: Generation,
    /// The generation that the bucket had when `current` was committed.
    #[n(1)]
    pub previous: Generation,
    /// A broker has since found another history in the bucket; every broker must check again.
    #[n(2)]
    pub is_disputed: bool,
}

/// The facts of a metadata image that decide who owns one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrefixView<'a> {
    pub cluster_id: &'a str,
    /// The store id that the quorum has claimed.
    pub store_id: Option<Uuid>,
    /// The URL of the claim, until a broker has seen the marker there.
    pub pending_url: Option<&'a str>,
    pub history: Option<&'a PrefixHistory>,
    /// The highest upload number that the quorum has announced.
    pub newest_upload: u64,
    /// Whether the finalised level has generations.
    pub has_generations: bool,
    /// Whether a readable segment lies in this store.
    pub has_segments: bool,
}

/// A new generation. The controller ignores it unless its current number is still `replaces`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NewGeneration {
    #[n(0)]
    pub replaces: u64,
    #[n(1)]
    pub history: PrefixHistory,
    /// The store id of the marker.
    #[cbor(n(2), with = "crate::cbor::uuid")]
    pub store_id: Uuid,
    /// The highest upload number in the bucket, or 0 if the bucket was not listed.
    #[n(3)]
    pub newest_upload: u64,
}

/// A request to the quorum about one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrefixChange {
    /// Changes nothing; afterwards the sender's image has what the controller's had.
    Refresh,
    /// Claims a store id unless the quorum has one.
    Claim {
        store_id: Uuid,
        url: String,
    },
    /// The marker with this id is in the bucket. Always committed, so the sender's image is current.
    Confirm {
        store_id: Uuid,
    },
    Advance(NewGeneration),
    /// Sets [`PrefixHistory::is_disputed`].
    Dispute,
}

/// Bits 48 to 63 of a numbered id: UUID version 8, and twelve fixed bits. The number of the
/// segment's [`RemoteFormat`] is added to them.
const NUMBERED: u128 = 0x8534;
/// An upload number has 48 bits.
const MAX_UPLOAD_NUMBER: u64 = (1 << 48) - 1;

impl RemoteLogSegmentId {
    /// An id that begins with an upload number and ends with the last 64 bits of `random`.
    pub fn numbered(number: u64, random: Uuid) -> Self {
        let number = u128::from(number.min(MAX_UPLOAD_NUMBER));
        let random = random.as_u128() & u128::from(u64::MAX);
        Self(Uuid::from_u128(number << 80 | NUMBERED << 64 | random))
    }

    /// The upload number; 0 for an id without one.
    pub fn upload_number(self) -> u64 {
        match self.numbered_format() {
            Some(_) => (self.0.as_u128() >> 80) as u64,
            None => 0,
        }
    }

    /// The format of the segment's log object. A manifest page with any Parquet file counts as Parquet.
    #[doc(hidden)]
    pub fn format(self) -> RemoteFormat {
        self.numbered_format().unwrap_or_default()
    }

    /// The id for a segment of this format, with the same upload number and the same last 64 bits.
    #[doc(hidden)]
    pub fn in_format(self, format: RemoteFormat) -> Self {
        if self.format() == format {
            return self;
        }
        let plain = Self::numbered(self.upload_number(), self.0).0.as_u128();
        Self(Uuid::from_u128(plain + ((format as u128) << 64)))
    }

    fn numbered_format(self) -> Option<RemoteFormat> {
        match ((self.0.as_u128() >> 64) & 0xffff).checked_sub(NUMBERED)? {
            0 => Some(RemoteFormat::Segment),
            1 => Some(RemoteFormat::Parquet),
            2 => Some(RemoteFormat::ParquetWithJson),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_keeps_its_upload_number_and_a_random_id_has_none() {
        let random = Uuid::from_u128(0xffff_ffff_ffff_4534_bfff_0123_4567_89ab);
        assert_eq!(RemoteLogSegmentId(random).upload_number(), 0);
        let id = RemoteLogSegmentId::numbered(0x1_0203, random);
        assert_eq!(id.to_string(), "0000000102038534bfff0123456789ab");
        assert_eq!(id.upload_number(), 0x1_0203);
        let last = RemoteLogSegmentId::numbered(u64::MAX, random);
        assert_eq!(last.upload_number(), MAX_UPLOAD_NUMBER);
    }
}
