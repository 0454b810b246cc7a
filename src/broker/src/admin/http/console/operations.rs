//! The table of the console's operations. `web/types.d.ts` has the same table for the browser.

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parse;
use crate::console::{ConsoleError, SchemaCache, UserClient};

/// The operations that change something or read records, and are not among Kafka's audited requests.
const AUDITED: [&str; 11] = [
    "search",
    "produce",
    "send_again",
    "start_balance",
    "cancel_balance",
    "start_decommission",
    "cancel_decommission",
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
    offset: Option<i64>,
    broker: Option<i32>,
    group: Option<String>,
    offsets: Option<std::collections::BTreeMap<i32, i64>>,
    to: Option<String>,
    point: Option<u64>,
}

pub(super) async fn run(
    client: UserClient,
    schemas: &SchemaCache,
    operation: &str,
    body: &[u8],
) -> Result<Value, ConsoleError> {
    // Before the work, because a client that disconnects would prevent a later line.
    if AUDITED.contains(&operation) {
        audit(&client, operation, &parse(body)?);
    }
    macro_rules! dispatch {
        (reads: [$($read:ident,)*], changes: [$($change:ident,)*],) => {
            match operation {
                "search" => client.search(parse(body)?, schemas.clone()).boxed(),
                $(stringify!($read) => client.$read(parse(body)?).boxed(),)*
                $(stringify!($change) => {
                    client.check_writable()?;
                    client.$change(parse(body)?).boxed()
                })*
                _ => return Err(ConsoleError::NotFound("the console has no such operation".into())),
            }
        };
    }
    dispatch!(
        reads: [
            describe_cluster,
            describe_traffic,
            preview_balance,
            preview_decommission,
            list_topics,
            describe_topic,
            describe_partitions,
            preview_deletion,
            describe_table,
            preview_record_deletion,
            describe_settings,
            preview_setting,
            list_groups,
            describe_group,
            preview_reset,
            cost,
            list_restore_points,
            describe_restore_point,
            list_links,
            list_subjects,
            describe_subject,
            describe_schema,
            describe_topic_schemas,
            list_acls,
            preview_acls,
            describe_access,
            list_users,
            list_quotas,
        ],
        changes: [
            start_balance,
            cancel_balance,
            start_decommission,
            cancel_decommission,
            create_topic,
            add_partitions,
            delete_topic,
            delete_records,
            change_setting,
            produce,
            send_again,
            reset_offsets,
            delete_group,
            take_restore_point,
            clone_topic,
            undelete_topic,
            change_acls,
            set_password,
            delete_user,
            change_quotas,
        ],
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
