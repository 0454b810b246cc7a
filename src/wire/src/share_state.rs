//! The five requests that brokers send to share coordinators (KIP-932). They differ only in the
//! entry of a partition.

use crate::flexible;
use crate::flexible::apis;
use crate::share::TopicData;

flexible! {
    pub struct StateRequest<P> {
        group_id: String,
        topics: Vec<TopicData<P>>,
    }

    pub struct StateResponse<R> {
        results: Vec<TopicData<R>>,
    }

    /// Offsets with one delivery state.
    #[derive(serde::Serialize)]
    pub struct StateBatch {
        first_offset: i64,
        last_offset: i64,
        /// 0 is available, 2 acknowledged, 3 archiving, 4 archived.
        delivery_state: i8,
        delivery_count: i16,
    }

    pub struct InitializeState {
        partition: i32,
        state_epoch: i32,
        /// −1 leaves the choice to `share.auto.offset.reset`.
        start_offset: i64,
    }

    pub struct ReadState {
        partition: i32,
        leader_epoch: i32,
    }

    /// A [`ReadState`] with a tagged field that Kafka lacks.
    pub struct LeaderReadState {
        partition: i32,
        leader_epoch: i32,
        @tag 10000 epochs: Vec<LogEpoch> = Vec::new(),
    }

    pub struct LogEpoch {
        epoch: i32,
        start_offset: i64,
    }

    pub struct WriteState {
        partition: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        delivery_complete_count: i32 = -1 => since 1,
        batches: Vec<StateBatch>,
    }

    pub struct DeleteState {
        partition: i32,
    }

    pub struct ReadSummary {
        partition: i32,
        leader_epoch: i32,
    }

    pub struct InitializeResult {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
    }

    pub struct ReadResult {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
        state_epoch: i32,
        start_offset: i64,
        batches: Vec<StateBatch>,
    }

    pub struct WriteResult {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
    }

    pub struct DeleteResult {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
    }

    pub struct SummaryResult {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        delivery_complete_count: i32 = -1 => since 1,
    }
}

apis! {
    83, 0..=0: StateRequest<InitializeState> => StateResponse<InitializeResult>;
    84, 0..=0: StateRequest<ReadState> => StateResponse<ReadResult>;
    85, 0..=1: StateRequest<WriteState> => StateResponse<WriteResult>;
    86, 0..=0: StateRequest<DeleteState> => StateResponse<DeleteResult>;
    87, 0..=1: StateRequest<ReadSummary> => StateResponse<SummaryResult>;
}
apis!(@request 84, 0..=0: StateRequest<LeaderReadState> => StateResponse<ReadResult>);
