//! Stores a change of brokers' dynamic settings. A change of security settings is validated by the
//! broker that it concerns, and is in force when the response is sent.

use std::collections::BTreeMap;

use strandline_metadata::ConfigResource;
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation};
use strandline_metadata::cordon::{CORDONED_LOG_DIRS, mismatch};
use strandline_node::config::SettingsError;
use strandline_node::security::{CHECKED, SecurityChange};
use strandline_types::BrokerId;
use strandline_wire::ErrorCode;

use super::Call;
use super::failure::{Failure, invalid_request};
use strandline_cluster::membership::cordon::report_cordon;

/// `command` alters or replaces the settings of the broker `id`, or those of all brokers.
pub(crate) async fn commit(
    call: &Call,
    id: Option<BrokerId>,
    mut command: Command,
    validate_only: bool,
) -> Result<(), Failure> {
    let services = &call.services;
    let _turn = services.dynamic_security.changing.lock().await;
    let resource = ConfigResource::Broker(id);
    let before = call.image().configs(&resource).clone();
    let proposed = call.submit(command.clone(), true).await?.image;
    let after = proposed.configs(&resource).clone();
    let change = SecurityChange {
        set: keys_set(&command, &before),
        before,
        after,
    };
    let (node, security) = (&services.node, &services.dynamic_security);
    change
        .check_keys(&node.settings, &node.config(), security)
        .map_err(rejected)?;
    if let Command::ReplaceConfigs { configs, .. } = &mut command {
        for (key, value) in change.internal_values() {
            configs.entry(key).or_insert(value);
        }
    }
    let is_own = id == Some(BrokerId(services.node.id()));
    let cordoned = change.after.get(CORDONED_LOG_DIRS);
    let changes_cordon = is_own && cordoned != change.before.get(CORDONED_LOG_DIRS);
    if changes_cordon
        && let Some(reason) = cordoned.and_then(|value| mismatch(value, &node.settings.log_dirs))
    {
        return invalid_request(reason);
    }
    if !change.touches_security() || !is_own {
        check_other_broker(call, id, &change)?;
        call.submit(command, validate_only).await?;
        if changes_cordon && !validate_only {
            services.wait_until_applied().await;
            report_cordon(node).await.map_err(|error| {
                (
                    ErrorCode::InvalidRequest,
                    format!("{CORDONED_LOG_DIRS} is stored, but not in force yet: {error}"),
                )
            })?;
        }
        return Ok(());
    }
    let (shared, validated) = (services.clone(), change.clone());
    let validating = tokio::task::spawn_blocking(move || {
        validated.validate(
            &shared.node.settings,
            &shared.node.config(),
            &shared.dynamic_security,
            &shared.listeners,
        )
    });
    let checked = validating
        .await
        .expect("validation does not panic")
        .map_err(rejected)?;
    call.submit(with_checked(command, checked), validate_only)
        .await?;
    if !validate_only {
        change.accept(security);
        services.wait_until_applied().await;
        services.listeners.reconfigure().await;
    }
    Ok(())
}

fn rejected(error: SettingsError) -> Failure {
    (ErrorCode::InvalidRequest, error.to_string())
}

fn keys_set(command: &Command, before: &BTreeMap<String, String>) -> Vec<String> {
    match command {
        Command::AlterConfigs { changes, .. } => {
            // Without its checksums a broker would ignore its dynamic listeners.
            let set = changes
                .iter()
                .filter(|c| c.operation != ConfigOperation::Delete || c.key == CHECKED);
            set.map(|change| change.key.clone()).collect()
        }
        Command::ReplaceConfigs { configs, .. } => {
            let changed = configs
                .iter()
                .filter(|(key, value)| before.get(*key) != Some(value));
            changed.map(|(key, _)| key.clone()).collect()
        }
        _ => Vec::new(),
    }
}

/// Only a broker itself can read its files. While it is down, its security settings can still be deleted.
fn check_other_broker(
    call: &Call,
    id: Option<BrokerId>,
    change: &SecurityChange,
) -> Result<(), Failure> {
    let Some(id) = id.filter(|_| change.touches_security()) else {
        return Ok(());
    };
    let is_live = call.image().live_brokers().any(|broker| broker.id == id);
    if is_live || !change.set.is_empty() {
        let own = call.services.node.id();
        let reason = format!(
            "Unexpected broker id, expected {own}, but received {id}: only broker {id} can validate its security settings"
        );
        return invalid_request(reason);
    }
    Ok(())
}

fn with_checked(mut command: Command, checked: Option<String>) -> Command {
    match &mut command {
        Command::AlterConfigs { changes, .. } => changes.push(ConfigChange {
            key: CHECKED.to_owned(),
            operation: if checked.is_some() {
                ConfigOperation::Set
            } else {
                ConfigOperation::Delete
            },
            value: checked,
        }),
        Command::ReplaceConfigs { configs, .. } => {
            configs.remove(CHECKED);
            configs.extend(checked.map(|list| (CHECKED.to_owned(), list)));
        }
        _ => {}
    }
    command
}
