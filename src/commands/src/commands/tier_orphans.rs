//! `strandline tier orphans`: lists the objects in the bucket that no metadata name, and deletes
//! them with `--delete`.

use serde_json::Value;
use strandline_tiering::orphans::{Orphan, OrphanScanReport};

use crate::http_get::Pages;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    List,
    Delete,
    /// Deletes the orphans even if they are most of the bucket.
    ForceDelete,
}

pub async fn run(pages: &Pages, action: Action, json: bool) -> Result<(), String> {
    let (method, path) = match action {
        Action::List => ("GET", "/tier/orphans"),
        Action::Delete => ("DELETE", "/tier/orphans"),
        Action::ForceDelete => ("DELETE", "/tier/orphans?force=true"),
    };
    let body = pages.scan(method, pages.live_address().await, path).await?;
    let report: OrphanScanReport = serde_json::from_str(&body).map_err(|e| e.to_string())?;
    if json {
        println!("{body}");
        return Ok(());
    }
    for orphan in &report.named {
        println!(
            "{} {} bytes, {} s old",
            orphan.key, orphan.bytes, orphan.age_seconds
        );
    }
    println!(
        "{} objects with {} bytes; {} orphans with {} bytes; {} unknown ones are too recent to classify",
        report.objects, report.bytes, report.orphans, report.orphan_bytes, report.young
    );
    let response: Value = serde_json::from_str(&body).map_err(|e| e.to_string())?;
    if let Some(faults) = response["faults"]
        .as_array()
        .filter(|faults| !faults.is_empty())
    {
        println!(
            "{} objects of remote segments are missing or too short; run `strandline tier scrub --repair`",
            faults.len()
        );
    }
    if action != Action::List {
        println!(
            "{} orphans were deleted, and {} unfinished multipart uploads aborted",
            report.deleted, report.open_uploads
        );
        return Ok(());
    }
    if report.open_uploads > 0 {
        println!("{} unfinished multipart uploads", report.open_uploads);
    }
    let is_point = |orphan: &Orphan| orphan.key.contains("restore-points/");
    if report.named.iter().any(is_point) {
        println!(
            "the cluster does not know these restore points, which may be the only good copy: see `strandline tier restore-points CONFIG`; --delete --force deletes them"
        );
    } else if report.too_many {
        println!(
            "more than half of the objects are orphans: they may be the only copy of another cluster's records; --delete --force deletes them"
        );
    } else if report.orphans > 0 || report.open_uploads > 0 {
        println!("nothing was deleted; --delete deletes them");
    }
    let places = response["not_owned"].as_array().into_iter().flatten();
    for (index, place) in places.filter_map(Value::as_str).enumerate() {
        // A broker of an earlier release gives no reason.
        let reason = response.pointer(&format!("/not_owned_reasons/{index}"));
        let reason = reason.and_then(Value::as_str);
        let reason = reason.unwrap_or("the broker does not use the prefix");
        println!("{place} was not listed: {reason}");
    }
    Ok(())
}
