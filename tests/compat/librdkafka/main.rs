//! Brokers in process, with librdkafka as the client.

mod admin;
mod cluster;
mod groups;
