//! The signs that a restore would take the prefix from a cluster that still needs it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use strandline_node::config::Settings;
use strandline_tiering::restore::RestoreClaim;
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// `last` is the claim of the previous restore.
pub(super) async fn objections(
    settings: &Settings,
    claim: &RestoreClaim,
    last: Option<&RestoreClaim>,
) -> Vec<String> {
    let mut all = Vec::new();
    if let Some(last) = last.filter(|last| last.is_unused(&claim.stores)) {
        all.push(format!(
            "node {} has begun or finished a restore, and its cluster has not started yet. One node is restored, and the others start empty",
            last.node_id
        ));
    }
    let handovers = claim.stores.iter();
    let markers = handovers.filter_map(|handover| handover.previous_marker.as_ref());
    let owners: BTreeSet<&str> = markers.map(|marker| marker.cluster_id.as_str()).collect();
    if owners.contains(claim.cluster_id.as_str()) {
        all.push(
            "strandline.cluster.id is that of the old cluster. A node that has kept its disks would join, and lose the records that are \
             not in the bucket. Remove the setting or change it, on all nodes"
                .to_owned(),
        );
    }
    if owners.len() > 1 {
        let owners = Vec::from_iter(owners).join(", ");
        all.push(format!("the stores belong to different clusters: {owners}"));
    }
    let voters = settings.voters.values();
    let addresses: BTreeSet<_> = voters.chain(&settings.controller_contacts).collect();
    let probes = addresses.into_iter().map(|address| async move {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        connected.ok()?.ok()?;
        Some(format!(
            "the controller address {address} accepts connections. Stop all nodes before a restore"
        ))
    });
    all.extend(join_all(probes).await.into_iter().flatten());
    all
}

/// The error of a dry run whose real restore would stop. `--force` overrules only `objections`.
pub(super) fn stop_reason(
    directory_error: Option<String>,
    objections: Vec<String>,
) -> Option<String> {
    let advice = if directory_error.is_none() {
        "\n--force restores in spite of this"
    } else {
        ""
    };
    let reasons: Vec<_> = directory_error.into_iter().chain(objections).collect();
    (!reasons.is_empty()).then(|| {
        let reasons = reasons.join("\n  - ");
        format!("without --dry-run, the restore would stop, because:\n  - {reasons}{advice}")
    })
}

/// The warning for a file that has probably missed a change of the voters.
pub(super) fn even_quorum(settings: &Settings) -> Option<String> {
    let count = settings.voters.len();
    (count > 0 && count.is_multiple_of(2)).then(|| {
        let ids: Vec<_> = settings.voters.keys().map(ToString::to_string).collect();
        let voters = ids.join(", ");
        format!(
            "the new quorum has the {count} voters {voters} from controller.quorum.voters, and stops if half of them fail. Check that the list is complete"
        )
    })
}
