//! Bounds on clients and replicas: memory budgets, client quotas and replication throttles.

pub mod memory;
pub mod quotas;
pub mod request_meter;
pub mod throttle;
