//! The key of any API of Kafka 4.3. `kafka-protocol`'s [`ApiKey`] lacks those of streams groups.

use std::fmt;

use kafka_protocol::messages::ApiKey;

/// `Debug` shows Kafka's name of the API.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ApiId {
    Known(ApiKey),
    StreamsGroupHeartbeat,
    StreamsGroupDescribe,
}

impl ApiId {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        match self {
            Self::Known(key) => key as i16,
            Self::StreamsGroupHeartbeat => 88,
            Self::StreamsGroupDescribe => 89,
        }
    }

    pub fn from_code(code: i16) -> Option<Self> {
        let mut others = [Self::StreamsGroupHeartbeat, Self::StreamsGroupDescribe].into_iter();
        let known = ApiKey::try_from(code).ok().map(Self::Known);
        known.or_else(|| others.find(|api| api.code() == code))
    }

    pub fn request_header_version(self, version: i16) -> i16 {
        match self {
            Self::Known(key) => key.request_header_version(version),
            _ => 2,
        }
    }

    pub fn response_header_version(self, version: i16) -> i16 {
        match self {
            Self::Known(key) => key.response_header_version(version),
            _ => 1,
        }
    }
}

impl From<ApiKey> for ApiId {
    fn from(key: ApiKey) -> Self {
        Self::Known(key)
    }
}

impl PartialEq<ApiKey> for ApiId {
    fn eq(&self, key: &ApiKey) -> bool {
        *self == Self::Known(*key)
    }
}

impl fmt::Debug for ApiId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known(key) => key.fmt(out),
            Self::StreamsGroupHeartbeat => out.write_str("StreamsGroupHeartbeat"),
            Self::StreamsGroupDescribe => out.write_str("StreamsGroupDescribe"),
        }
    }
}
