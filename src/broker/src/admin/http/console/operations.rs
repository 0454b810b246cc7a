//! The table of the console's operations. `web/types.d.ts` has the same table for the browser.

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parse;
use crate::console::{ConsoleError, UserClient};

/// The operations that change something or read records, and are not among Kafka's audited requests.
const AUDITED: [&str; 6] = [
    "search",
    "produce",
    "reset_offsets",
    "take_restore_point",
    "clone_topic",
    "undelete_topic",
];
const MAX_AUDITED_BYTES: usize = 256 << 10;

/// The parameters that go into the audit log. Keys, values and filters do not.
#[derive(Serialize, Deserialize)]
struct AuditedParameters {
    topic: Option<String>,
    partition: Option<i32>,
    group: Option<String>,
    offsets: Option<std::collections::BTreeMap<i32, i64>>,
    to: Option<String>,
    point: Option<u64>,
}

pub(super) async fn run(
    client: UserClient,
    operation: &str,
    body: &[u8],
) -> Result<Value, ConsoleError> {
    // Before the work, because a client that disconnects would prevent a later line.
    if AUDITED.contains(&operation) {
        audit(&client, operation, &parse(body)?);
    }
    macro_rules! dispatch {
        ($($method:ident),* $(,)?) => {
            match operation {
                $(stringify!($method) => client.$method(parse(body)?).boxed(),)*
                _ => return Err(ConsoleError::NotFound("the console has no such operation".into())),
            }
        };
    }
    dispatch!(
        describe_cluster,
        list_topics,
        describe_topic,
        describe_partitions,
        create_topic,
        preview_deletion,
        delete_topic,
        describe_settings,
        preview_setting,
        change_setting,
        search,
        produce,
        list_groups,
        describe_group,
        preview_reset,
        reset_offsets,
        cost,
        list_restore_points,
        describe_restore_point,
        take_restore_point,
        clone_topic,
        undelete_topic,
    )
    .await
}

fn audit(client: &UserClient, operation: &str, parameters: &AuditedParameters) {
    let mut fields = json!(parameters);
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && value.to_string().len() <= MAX_AUDITED_BYTES);
    }
    let audit = &client.handler.services().audit;
    let route = format!("POST /console/api/{operation}");
    audit.note_named(&client.peer, &route, fields);
}
