//! `strandline registry import`. The broker checks every part before it stores the first one.

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::{Value, json};
use strandline_tools::Failure;
use strandline_tools::registry::RegistryClient;

use super::source::{self, Contents};
use crate::http_get::Pages;

/// A larger version is a part of its own.
const PART_BYTES: usize = 512 << 10;

#[doc(hidden)]
#[derive(clap::Args)]
pub struct Import {
    /// The address of the other registry, such as https://registry.example:8081.
    url: String,
    /// A properties file for the other registry, with `basic.auth.user.info`, `bearer.auth.token` or `ssl.…` settings.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Checks for conflicts and counts the changes, but stores nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pages: Pages,
}

#[derive(Default, Deserialize)]
struct Counts {
    versions: usize,
    configs: usize,
    bytes: usize,
}

impl Import {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = RegistryClient::with_file(&self.url, self.source_config.as_deref())?;
        let contents = source::read(&client)
            .await
            .map_err(|reason| Failure::stderr(format!("the source: {reason}")))?;
        let parts: Vec<_> = parts("versions", &contents.versions)
            .chain(parts("configs", &contents.configs))
            .collect();
        let checked = self
            .send(&parts, |bytes| {
                format!("/registry/import?dry_run=true&earlier_bytes={bytes}")
            })
            .await;
        let mut counts = checked.map_err(with_advice("Nothing was imported."))?;
        if !self.dry_run {
            let stored = self.send(&parts, |_| "/registry/import".into()).await;
            counts = stored.map_err(with_advice(
                "The import may be incomplete. Run the command again.",
            ))?;
        }
        let verb = if self.dry_run {
            "Would import"
        } else {
            "Imported"
        };
        let present = contents.versions.len().saturating_sub(counts.versions);
        println!(
            "{verb} {} version(s) and {} setting(s). {present} version(s) were there already.",
            counts.versions, counts.configs
        );
        if contents.refused_ids > 0 {
            eprintln!(
                "Warning: the source did not name the subjects of {} id(s), so its list of subjects may be incomplete.",
                contents.refused_ids
            );
        }
        let omissions = omissions(&contents);
        if omissions.is_empty() {
            return Ok(());
        }
        Err(Failure::stderr(format!(
            "The import is incomplete.\n{}",
            omissions.join("\n")
        )))
    }

    /// `path` gets the memory that the earlier parts need.
    async fn send(
        &self,
        parts: &[String],
        path: impl Fn(usize) -> String,
    ) -> Result<Counts, Failure> {
        let address = self.pages.live_address().await;
        let mut all = Counts::default();
        for part in parts {
            let counts: Counts = self
                .pages
                .call_with_body("POST", address, &path(all.bytes), Some(part.clone()))
                .await?;
            all.versions += counts.versions;
            all.configs += counts.configs;
            all.bytes += counts.bytes;
        }
        Ok(all)
    }
}

fn omissions(contents: &Contents) -> Vec<String> {
    let unlisted = contents.unlisted_subject.as_ref().map(|subject| format!(
        "The source has the subject {subject:?}, but did not list it. If the subject is new, run the command again. \
         Otherwise the source limits its list, or keeps the subject in one of Apicurio's groups, which cannot be imported."
    ));
    let unreadable = contents.unreadable.keys().next().map(|first| format!(
        "The source lists {} version(s) that it does not return, such as version {} of the subject {:?}.",
        contents.unreadable.len(), first.version, first.subject
    ));
    let skipped = (contents.skipped_subjects > 0).then(|| {
        format!(
            "{} subject(s) of other contexts were left out: only the default context is supported.",
            contents.skipped_subjects
        )
    });
    [unlisted, unreadable, skipped]
        .into_iter()
        .flatten()
        .collect()
}

fn with_advice(advice: &str) -> impl FnOnce(Failure) -> Failure {
    move |failure| Failure::stderr(format!("{}\n{advice}", failure.stderr.unwrap_or_default()))
}

/// The bodies of requests, each with a list under `field`.
fn parts<'a>(field: &'a str, items: &'a [Value]) -> impl Iterator<Item = String> + 'a {
    let mut items = items
        .iter()
        .map(|item| (item, item.to_string().len()))
        .peekable();
    std::iter::from_fn(move || {
        let (first, mut bytes) = items.next()?;
        let mut part = vec![first];
        while let Some((item, length)) = items.next_if(|(_, length)| bytes + length <= PART_BYTES) {
            bytes += length;
            part.push(item);
        }
        Some(json!({field: part}).to_string())
    })
}
