//! `strandline tier restore --undo`. The steps are in `strandline_tiering::restore`.

use serde::Serialize;
use strandline_node::config::Settings;
use strandline_tiering::restore::{UndoMode, undo_restore};
use strandline_tiering::store::Caller;

use super::{RestoreError, RestoreOptions, open};

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct UndoReport {
    /// `false` after a dry run.
    pub undone: bool,
    /// The cluster that gets the prefix back.
    pub cluster_id: String,
    pub fenced_cluster_id: String,
    pub losses: Vec<String>,
    /// After a dry run, the reason for which the real undo would stop.
    #[doc(hidden)]
    #[serde(skip)]
    pub stop_reason: Option<String>,
}

/// Uses the stores of the settings, and only `is_dry_run` and `is_forced` of the options.
pub async fn undo(
    settings: &Settings,
    options: &RestoreOptions,
) -> Result<UndoReport, RestoreError> {
    let mode = match (options.is_dry_run, options.is_forced) {
        (true, _) => UndoMode::DryRun,
        (false, true) => UndoMode::AcceptLoss,
        (false, false) => UndoMode::Safe,
    };
    let stores = Caller::Operator.scope(open(settings)).await?;
    let undo = Caller::Operator.scope(undo_restore(&stores, mode)).await?;
    let losses: Vec<_> = undo.losses.iter().map(ToString::to_string).collect();
    let would_stop =
        options.is_dry_run && !options.is_forced && !undo.is_resumed && !losses.is_empty();
    let stop_reason = would_stop.then(|| {
        format!(
            "without --dry-run, the undo would stop, because {}. --force undoes the restore in spite of this",
            losses.join("; and ")
        )
    });
    Ok(UndoReport {
        undone: !options.is_dry_run,
        cluster_id: undo.cluster_id,
        fenced_cluster_id: undo.fenced_cluster_id,
        losses,
        stop_reason,
    })
}
