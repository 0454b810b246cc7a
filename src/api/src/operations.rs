//! The operations that a client may do, as bits of Kafka's numbers (KIP-430).

use strandline_security::authorizer::Resource;

use super::Call;

/// The client did not ask.
pub const NOT_ASKED: i32 = i32::MIN;

impl Call {
    /// The operations that the client may do with a resource: all of its kind where there is no authorizer.
    pub(crate) fn operations(&self, resource: Resource<'_>) -> i32 {
        if let Some(rights) = &self.rights {
            rights.operations(resource)
        } else {
            let all = resource.resource_type.operations().iter();
            all.fold(0, |bits, operation| bits | 1 << operation.code())
        }
    }
}
