//! Switches of `strandline.remote.format`, their conversions, and the properties of the Iceberg table.

use rand::RngExt;
use strandline_table::FileFacts;
use strandline_tiering::conversion::{
    Inputs, has_other_format, plan_conversions, plan_parquet_merges,
};
use strandline_tiering::table::{Fit, Span, spans_of_log};
use strandline_types::RemoteLogSegmentMetadata;

use super::cluster::Cluster;
use super::{Kind, Record, Scenario, expect};

impl Cluster {
    pub fn step_formats(&mut self, at: usize) {
        match self.mixing.random_range(0..600) {
            0..40 => self.begin_conversions(at),
            40..43 if self.image.is_tiered(self.id(at).topic_id) => {
                self.partitions[at / 3].is_parquet = self.mixing.random_bool(0.7);
                self.set_tiering(at, true);
            }
            _ => {}
        }
    }

    /// Begins the first kind of work that the leader has.
    pub fn begin_conversions(&mut self, at: usize) {
        let image = self.brokers[at % 3].image.clone();
        let Some(log) = image.remote_log(self.id(at)) else {
            return;
        };
        let wanted = image.remote_format(self.id(at).topic_id);
        let rules = self.bundle_rules(at);
        let may_merge = self.partitions[at / 3].compacted_since.is_none();
        let spans = self.spans(log).unwrap_or_default();
        let alone = |is_chosen: &dyn Fn(&Span) -> bool| -> Vec<Inputs> {
            let chosen = spans.iter().filter(|span| is_chosen(span));
            chosen.take(1).map(|s| vec![s.entry.clone()]).collect()
        };
        let is_misfit = |span: &Span| {
            wanted.is_parquet()
                && span.may_not_fit()
                && self.fit(span).is_some_and(|fit| fit != Fit::Exact)
        };
        let mut merges = plan_parquet_merges(log, &rules, self.now);
        merges.retain(|_| may_merge && wanted.is_parquet());
        let work = [
            ("cut file rewritten", alone(&is_misfit)),
            ("Parquet files merged", merges),
            (
                "converted",
                plan_conversions(log, wanted, may_merge.then_some(&rules)),
            ),
            (
                "paged segment converted",
                alone(&|span| has_other_format(&span.entry, wanted)),
            ),
        ];
        if let Some((situation, runs)) = work.into_iter().find(|(_, runs)| !runs.is_empty()) {
            let has_begun = self.convert(at, runs, wanted);
            self.count(situation, has_begun);
            self.count("converted back", has_begun && !wanted.is_parquet());
        }
    }

    fn spans(&self, log: &strandline_metadata::RemoteLogImage) -> Option<Vec<Span>> {
        let split = |span: &Span| Some(span.split(&self.bucket.segments_of(&span.entry)?));
        let spans: Option<Vec<_>> = spans_of_log(log).iter().map(split).collect();
        Some(spans?.concat())
    }

    /// A truncation lowers the end of an entry, and leaves the rows in its file.
    fn rows(&self, segment: &RemoteLogSegmentMetadata) -> Option<Vec<(i64, Record)>> {
        let object = self.bucket.get(segment)?;
        let records = (segment.base_offset..).zip(object.records.iter().copied());
        let has_row = |(offset, record): &(i64, Record)| {
            *offset >= object.rows_from && !record.is_removed && record.kind != Kind::Marker
        };
        Some(records.filter(has_row).collect())
    }

    fn fit(&self, span: &Span) -> Option<Fit> {
        let rows = self.rows(&span.entry)?;
        Some(span.fit(&FileFacts {
            rows_from: self.bucket.get(&span.entry)?.rows_from,
            offsets: rows.first().zip(rows.last()).map(|(a, b)| (a.0, b.0)),
            ..FileFacts::default()
        }))
    }

    /// The table has each offset once, with the record that the leader serves. At rest it lacks none.
    pub fn check_table(&self, at: usize, is_at_rest: bool) -> Result<(), String> {
        let id = self.id(at);
        let Some(log) = self.image.remote_log(id) else {
            return Ok(());
        };
        let wanted = self.image.remote_format(id.topic_id);
        let log_start = log.tiering().unwrap_or_default().log_start_offset;
        let mut next = log_start;
        let spans = self.spans(log).ok_or("a page is gone")?;
        let owned = |offset: &i64| {
            let mut owners = spans.iter();
            owners.any(|span| (span.start..span.entry.end_offset).contains(offset))
        };
        let firsts = log
            .readable()
            .filter(|entry| entry.page().is_none() && entry.end_offset > log_start);
        if let Some(offset) = firsts
            .map(|entry| entry.base_offset.max(log_start))
            .find(|offset| !owned(offset))
        {
            return Err(format!("offset {offset} is in no span"));
        }
        for span in spans {
            if is_at_rest && has_other_format(&span.entry, wanted) {
                return Err(format!("{span:?} is never converted"));
            }
            if !span.entry.id.format().is_parquet() {
                continue;
            }
            let fit = self.fit(&span).ok_or("a file is gone")?;
            if fit != Fit::Exact && (is_at_rest || !span.may_not_fit()) {
                return Err(format!("{span:?} is never rewritten, and {fit:?}"));
            }
            if fit == Fit::HasOtherRows {
                continue;
            }
            for (offset, row) in self.rows(&span.entry).unwrap_or_default() {
                let served = self.read(at, offset).record();
                if offset < next || served.is_some_and(|served| served.id != row.id) {
                    return Err(format!("the table has {row:?} at offset {offset}"));
                }
                next = offset + 1;
            }
        }
        Ok(())
    }
}

fn scenario(seed: u64, is_clean: bool) -> Scenario {
    Scenario {
        switches_formats: true,
        ..Scenario::mixed(seed, is_clean)
    }
}

#[test]
fn switches_of_the_format_lose_no_record_and_the_table_has_each_once() {
    let situations = [
        ("converted", 2),
        ("converted back", 4),
        ("cut file rewritten", 10),
        ("Parquet files merged", 4),
        ("paged segment converted", 100),
    ];
    expect(25, |seed| scenario(seed, true), &situations);
}

#[test]
fn after_unclean_elections_the_table_has_the_leaders_history() {
    let situations = [("converted", 2), ("cut file rewritten", 10)];
    expect(25, |seed| scenario(seed, false), &situations);
}

#[test]
fn a_merge_whose_inputs_were_in_a_page_meanwhile_has_all_rows() {
    super::run(265, scenario(265, true)).unwrap();
}
