//! `strandline tier scrub`: has one broker check the objects of the whole cluster, step by step.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use strandline_broker::restore::{FaultKind, ScrubReport};
use strandline_tiering::store::is_throttling;

use crate::http_get::Pages;

/// A step reads 64 MiB, or one larger object.
const SLOW_STEP: Duration = Duration::from_secs(20);

#[derive(clap::Args)]
pub struct TierScrub {
    /// Write faulty objects again, from replicas, bundles or other objects.
    #[arg(long)]
    repair: bool,
    /// Only the remote segments of this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: TierScrub) -> Result<(), String> {
    let mut report = pass(&arguments).await?;
    // A later step may have found or repaired the copy that an earlier one lacked.
    let has_changed = report
        .faults
        .iter()
        .any(|fault| !fault.remains() || fault.kind == FaultKind::Swapped);
    if arguments.repair && has_changed && report.unrepaired() > 0 {
        report.faults.retain(|fault| !fault.remains());
        report.faults.extend(pass(&arguments).await?.faults);
    }
    super::print(&report, arguments.json, |report| {
        print_report(report, if arguments.repair { "LOST" } else { "affects" });
    })?;
    match report.unrepaired() {
        0 if report.objects == 0 => {
            Err("nothing was checked: there are no remote segments".to_owned())
        }
        0 => Ok(()),
        count if arguments.repair => Err(format!("{count} object(s) could not be repaired")),
        count => Err(format!(
            "{count} object(s) are faulty; --repair writes them again where a copy exists"
        )),
    }
}

async fn pass(arguments: &TierScrub) -> Result<ScrubReport, String> {
    let (mut report, bar) = (ScrubReport::default(), ProgressBar::new(0));
    let method = if arguments.repair { "POST" } else { "GET" };
    loop {
        let parameters = [
            ("topic", arguments.topic.as_deref()),
            ("cursor", report.next.as_deref()),
        ];
        let step = tokio::select! {
            step = arguments.pages.call(method, "/tier/scrub", &parameters) => step?,
            never = report_delay(&bar) => match never {},
        };
        report.add(step);
        bar.set_length(report.total_segments);
        bar.set_position(report.segments);
        if report.next.is_none() {
            return Ok(report);
        }
    }
}

/// The broker repeats the requests that a store leaves without a response, which takes minutes.
async fn report_delay(bar: &ProgressBar) -> Infallible {
    let began = Instant::now();
    loop {
        tokio::time::sleep(SLOW_STEP).await;
        let seconds = began.elapsed().as_secs();
        bar.suspend(|| {
            eprintln!("waiting: no progress for {seconds} s; `strandline tier status` shows whether the store responds");
        });
    }
}

/// `label` introduces the offsets of an unrepaired object.
fn print_report(report: &ScrubReport, label: &str) {
    for fault in &report.faults {
        println!("{}: {}", fault.kind, fault.object);
        if let Some(source) = &fault.repaired_from {
            println!("  repaired from {source}");
            continue;
        }
        fault
            .detail
            .iter()
            .for_each(|detail| println!("  {detail}"));
        // The repair has not looked for a copy.
        let label = if fault
            .detail
            .iter()
            .any(|detail| detail.contains("no space for") || is_throttling(detail))
        {
            "affects"
        } else {
            label
        };
        for range in &fault.offsets {
            println!(
                "  {label}: {}-{}, offsets {} to {}",
                range.topic, range.partition, range.first_offset, range.last_offset
            );
        }
    }
    let faults = || report.faults.iter();
    let dropped = match faults().filter(|fault| fault.dropped).count() {
        0 => String::new(),
        count => format!(", {count} lost and dropped"),
    };
    let repaired = faults().filter(|fault| fault.repaired_from.is_some());
    println!(
        "Checked {} objects with {} bytes: {} faulty, {} repaired{dropped}.",
        report.objects,
        report.bytes,
        report.faults.len(),
        repaired.count()
    );
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Set in the child process whose standard error the test reads.
    const ALONE: &str = "STRANDLINE_TEST_IS_ALONE";

    /// Leaves the first step without a response, and lets 21 s pass on a paused clock.
    async fn scrub_without_progress() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let arguments = TierScrub {
            repair: false,
            topic: None,
            json: false,
            pages: Pages {
                http: Some(listener.local_addr().unwrap().to_string()),
                command_config: None,
            },
        };
        let stall = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.read_u8().await.unwrap();
            tokio::time::pause();
            tokio::time::sleep(Duration::from_secs(21)).await;
        };
        tokio::select! {
            _ = run(arguments) => {}
            () = stall => {}
        }
    }

    #[tokio::test]
    async fn a_step_without_progress_prints_a_line() {
        if std::env::var_os(ALONE).is_some() {
            return Box::pin(scrub_without_progress()).await;
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["a_step_without_progress_prints_a_line", "--no-capture"]);
        let output = child.env(ALONE, "1").output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let lines = stderr.matches("waiting: no progress for").count();
        assert!(output.status.success() && lines == 1, "{stderr}");
    }
}
