//! `strandline link verify`.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use strandline_broker::links::{VerifiedTopic, VerifyProgress};

use super::{Selection, output};
use crate::commands::print;
use crate::http_get::Pages;

const POLL: Duration = Duration::from_secs(1);
/// Between two lines of progress, if standard error is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
#[doc(hidden)]
pub struct Verify {
    #[command(flatten)]
    selection: Selection,
    /// Compare only this share of each partition, in ranges at random places and at its end.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    sample: Option<f64>,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.trim().trim_end_matches('%').parse().ok();
    let number = number.filter(|number| *number > 0.0 && *number <= 100.0);
    number.ok_or("expected a percentage above 0 and up to 100, such as 1 or 0.5%")
}

pub(super) async fn run(Verify { selection, sample }: Verify) -> Result<(), String> {
    let (name, pages) = (&*selection.name, &selection.output.pages);
    let sample = sample.map(|percent| percent.to_string());
    let id = uuid::Uuid::new_v4().to_string();
    let parameters = [
        ("name", Some(name)),
        ("topic", selection.topic.as_deref()),
        ("sample", sample.as_deref()),
        ("id", Some(&id)),
    ];
    let address = pages.live_address().await;
    let topics = tokio::select! {
        topics = pages.call_at(address, "POST", "/links/verify", &parameters) => topics,
        never = show_progress(pages, address, &id) => match never {},
    };
    let topics: Vec<VerifiedTopic> = match topics {
        // Release 0.1.3 reports no progress.
        Err(error) if error.contains("unknown field `id`") => {
            let [known @ .., _] = &parameters;
            pages
                .call_at(address, "POST", "/links/verify", known)
                .await?
        }
        topics => topics?,
    };
    print(&topics, selection.output.json, |topics| {
        output::verification(topics);
    })?;
    if !selection.output.json && selection.topic.is_none() {
        let links = selection.output.status(Some(name)).await?;
        let objections = links.iter().flat_map(|link| &link.objections);
        output::objections(objections.filter(|one| !one.concerns_records()));
    }
    let faulty = topics.iter().find(|topic| !topic.faults.is_empty());
    faulty.map_or(Ok(()), |topic| {
        Err(format!("{} differs, or was not compared", topic.topic))
    })
}

async fn show_progress(pages: &Pages, address: &str, id: &str) -> Infallible {
    let style = ProgressStyle::with_template("comparing {wide_bar} {percent} %, {eta} left");
    let bar = ProgressBar::no_length().with_style(style.unwrap_or(ProgressStyle::default_bar()));
    let mut printed = Instant::now();
    loop {
        tokio::time::sleep(POLL).await;
        let asked = pages
            .call_at(address, "GET", "/links/verify", &[("id", Some(id))])
            .await;
        let Ok(Some(VerifyProgress {
            read_offsets,
            total_offsets,
        })) = asked
        else {
            continue;
        };
        let total = total_offsets.max(read_offsets);
        bar.set_length(total as u64);
        bar.set_position(read_offsets as u64);
        if bar.is_hidden() && printed.elapsed() >= LINE_INTERVAL {
            printed = Instant::now();
            eprintln!("compared {read_offsets} of about {total} offsets");
        }
    }
}
