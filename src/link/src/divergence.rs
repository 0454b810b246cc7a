//! Finds the offset from which a mirror and its truncated source differ.

use strandline_types::{Offset, TopicPartition};

use crate::source::Source;
use crate::{LinkError, Links};

impl Links {
    pub(crate) async fn divergence_offset(
        &self,
        _: &Source,
        _: &TopicPartition,
    ) -> Result<Offset, LinkError> {
        Err(LinkError::Invalid(
            "a truncated source cannot be repaired in place".into(),
        ))
    }
}
