//! Groups of every type, and transactions.

pub(crate) mod beside_kafka_groups;
pub(crate) mod compacted_transactions;
pub(crate) mod consumer_groups;
pub(crate) mod dead_letters;
pub(crate) mod hanging_transactions;
pub(crate) mod loading;
pub(crate) mod open_transactions;
pub(crate) mod positions_by_topic_id;
pub(crate) mod share_errors;
pub(crate) mod share_groups;
pub(crate) mod streams_groups;
pub(crate) mod transaction_answers;
pub(crate) mod transactions;
