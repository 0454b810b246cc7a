//! `strandline tier status --verify`: whether the bucket has what the metadata name.

use strandline_broker::PartitionVerification;

use crate::http_get::Pages;

/// Asks every address; each broker tells of the partitions that it leads. Fails if anything is wrong.
pub async fn run(pages: &Pages, topic: Option<&str>, json: bool) -> Result<(), String> {
    let path = match topic {
        Some(topic) => format!("/tier/verify?topic={topic}"),
        None => "/tier/verify".to_owned(),
    };
    let mut all = Vec::new();
    for address in pages.addresses() {
        let body = pages.scan("GET", address, &path).await?;
        let told: Vec<PartitionVerification> =
            serde_json::from_str(&body).map_err(|e| format!("{address}: {e}"))?;
        all.extend(told);
    }
    all.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    if json {
        let text = serde_json::to_string_pretty(&all).map_err(|e| e.to_string())?;
        println!("{text}");
    } else {
        all.iter().for_each(show);
    }
    match all.iter().map(|partition| partition.faults).sum() {
        0_u64 => Ok(()),
        faults => Err(format!("{faults} faults in remote storage")),
    }
}

fn show(partition: &PartitionVerification) {
    println!(
        "{}-{}: {} segments, {} manifest pages, {} faults",
        partition.topic, partition.partition, partition.segments, partition.pages, partition.faults
    );
    for fault in &partition.named {
        println!("    {fault}");
    }
}
