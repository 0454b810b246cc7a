//! A Kafka client on `wire`.
//!
//! A [`Connection`] sends one request at a time to one broker; replica fetchers and [`Client`] use it.
//! A [`Channel`] shares a connection between callers. [`Cluster`] has a channel to each broker, for
//! the [`Producer`], the [`Consumer`] and Kafka's tools.

mod aborted;
mod channel;
mod client;
mod cluster;
mod connection;
mod consumer;
mod error;
mod framing;
mod group_member;
mod group_protocol;
mod heartbeat_membership;
mod membership;
mod mirrored;
mod offsets;
mod opening;
mod partition_reader;
mod partitioner;
mod producer;
mod share_consumer;

pub use aborted::AbortedTransactions;
pub use channel::Channel;
pub use client::Client;
pub use cluster::{ClientOptions, Cluster, CoordinatorType, Node};
pub use connection::Connection;
pub use consumer::{Consumed, Consumer, ConsumerOptions, OffsetReset};
#[doc(hidden)]
pub use error::NEEDS_TLS;
pub use error::{ClientError, check};
pub use group_member::{GroupOptions, GroupProtocol};
pub use group_protocol::{decode_assigned_topics, decode_assignment};
#[doc(hidden)]
pub use mirrored::has_records_in;
pub use mirrored::{Mirrored, mirrored_position};
#[doc(hidden)]
pub use offsets::Isolation;
pub use offsets::{CommittedOffset, Key, commit_offsets, committed, list_offsets};
pub use opening::authenticate;
#[doc(hidden)]
pub use partition_reader::PartitionReader;
pub use partitioner::{murmur2, partition_of_key};
pub use producer::{Acks, Delivery, GroupMetadata, Producer, ProducerOptions, TransactionPhase};
pub use share_consumer::{Acquired, ShareConsumer};
