//! The first broker's reports about its passes over each link. A status asks for a pass that begins
//! after the request, because a group may have committed since the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::{Duration, Instant};

use crc32c::crc32c;
use minicbor::{Decode, Encode};
use strandline_replica::peer::PeerRequest;
use strandline_types::{Offset, TopicId};

use crate::Links;
use crate::commits::EXACT;
use crate::readiness::Objection;
use crate::status::{GroupStatus, PEER_TIMEOUT};

const MAX_PROBLEM_BYTES: usize = 64 << 10;
const MAX_LINE_BYTES: usize = 2 << 10;
const MAX_GROUP_BYTES: usize = 4 << 20;
const MAX_OMITTED_GROUPS: usize = 500_000;
/// For the end of the running pass, and for the next one.
const FRESH_TIMEOUT: Duration = Duration::from_secs(30);
/// The same, if the last pass has failed: its report already says so.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Reports(BTreeMap<String, Reported>);

#[derive(Default)]
struct Reported {
    /// With the time at which its pass began.
    last: Option<(Instant, SyncReport)>,
    is_interrupted: bool,
    /// The time of the last request for a fresh report.
    wanted: Option<Instant>,
}

impl Reports {
    fn last(&self, link: &str) -> Option<&(Instant, SyncReport)> {
        self.0.get(link)?.last.as_ref()
    }

    pub fn is_wanted(&self, link: &str) -> bool {
        let wanted = self.0.get(link).and_then(|one| one.wanted);
        wanted > self.last(link).map(|(began, _)| *began)
    }

    pub fn forget(&mut self, link: &str) {
        self.0.remove(link);
    }

    pub fn problems(&self) -> usize {
        let reports = self.0.values().flat_map(|one| &one.last);
        reports.map(|(_, report)| report.problems.len()).sum()
    }

    /// Takes the report of a pass, or the reason why the source could not be read.
    pub fn note<E: AsRef<str>>(&mut self, link: &str, began: Instant, pass: Result<SyncReport, E>) {
        let reported = self.0.entry(link.to_owned()).or_default();
        reported.is_interrupted = pass.is_err();
        let report = pass.unwrap_or_else(|reason| {
            let (_, mut known) = reported
                .last
                .take()
                .unwrap_or((began, SyncReport::default()));
            if let Some(problem) = known.interrupt(reason.as_ref()) {
                tracing::warn!(link, problem, "a link is interrupted");
            }
            known
        });
        reported.last = Some((began, report));
    }
}

#[derive(Clone, Default, Encode, Decode)]
pub struct SyncReport {
    #[n(0)]
    pub(crate) problems: Vec<String>,
    #[n(1)]
    pub(crate) source_ends: BTreeMap<TopicId, Vec<Option<Offset>>>,
    #[n(2)]
    pub(crate) groups: Vec<GroupStatus>,
    #[n(3)]
    pub(crate) seconds_left: Option<u64>,
    #[n(4)]
    pub(crate) promotion_obstacle: Option<String>,
    #[n(5)]
    pub(crate) needs_new_client: bool,
    #[cbor(n(6), default)]
    pub(crate) objections: Vec<Objection>,
    /// The pass began after the request. Release 0.1.3 does not wait for one.
    #[cbor(n(7), default)]
    pub(crate) is_fresh: bool,
    /// The checksums of the names of the exact groups for which the report is too small.
    #[cbor(n(8), default)]
    omitted_groups: BTreeSet<u32>,
}

/// The source decides how long its errors and names are.
pub(crate) fn shortened_line(mut line: String) -> String {
    if line.len() > MAX_LINE_BYTES {
        line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
        line.push('…');
    }
    line
}

impl SyncReport {
    /// Whether the group is exact, and was left out.
    pub(crate) fn omits(&self, group: &str) -> bool {
        self.omitted_groups.contains(&crc32c(group.as_bytes()))
    }

    /// Notes that the source cannot be read. Returns the reported problem if it is new.
    pub(crate) fn interrupt(&mut self, reason: &str) -> Option<&str> {
        let problem = shortened_line(format!(
            "the source cannot be read, so the lag may be out of date: {reason}"
        ));
        let is_new = self.problems.first() != Some(&problem);
        self.problems = vec![problem];
        self.seconds_left = None;
        self.groups.clear();
        self.objections = vec![Objection::unchecked("the source cannot be read")];
        self.problems.first().map(String::as_str).filter(|_| is_new)
    }

    /// An old report must not say that a group may move.
    fn doubted_unless_fresh(mut self) -> Self {
        if !self.is_fresh {
            let reason = "the source was not read again in time";
            for group in self.groups.iter_mut().filter(|group| group.state == EXACT) {
                group.state = format!("not checked: {reason}");
            }
            let unchecked = Objection::unchecked(reason);
            self.objections.retain(|one| one.name != unchecked.name);
            self.objections.push(unchecked);
        }
        self
    }

    /// The source decides how many topics and groups there are, and how long their names are.
    pub(crate) fn shortened(mut self) -> Self {
        fn keep<T>(list: &mut Vec<T>, mut room: usize, bytes: impl Fn(&T) -> usize) -> usize {
            let count = list.len();
            list.retain(|one| {
                room = room.saturating_sub(bytes(one) + size_of::<T>());
                room > 0
            });
            count - list.len()
        }
        self.promotion_obstacle = self.promotion_obstacle.map(shortened_line);
        let problems = keep(&mut self.problems, MAX_PROBLEM_BYTES, String::len);
        let group_bytes = |one: &GroupStatus| one.group.len() + one.state.len();
        // A promotion needs the state of every other group.
        let (mut exact, mut others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.groups)
            .into_iter()
            .partition(|one| one.state == EXACT);
        let unchecked = keep(&mut others, MAX_GROUP_BYTES, group_bytes);
        let used = others.iter().map(group_bytes).sum::<usize>() + size_of_val(others.as_slice());
        let room = MAX_GROUP_BYTES.saturating_sub(used);
        let names = exact.iter().map(|one| crc32c(one.group.as_bytes()));
        let names: Vec<_> = names.collect();
        let groups = unchecked + keep(&mut exact, room, group_bytes);
        let omitted = names.into_iter().skip(exact.len());
        self.omitted_groups = omitted.take(MAX_OMITTED_GROUPS).collect();
        self.groups = [exact, others].concat();
        self.groups.sort_by(|a, b| a.group.cmp(&b.group));
        if unchecked > 0 {
            let reason =
                "the link has too many groups; leave some out with `link alter --exclude-groups`";
            self.objections.insert(0, Objection::unchecked(reason));
        }
        let objections = keep(&mut self.objections, MAX_GROUP_BYTES, |one| {
            one.name.len() + one.message.len()
        });
        for (count, kind) in [
            (problems, "problem(s)"),
            (groups, "group(s)"),
            (objections, "objection(s)"),
        ] {
            self.problems
                .extend((count > 0).then(|| format!("{count} more {kind} are not shown")));
        }
        self
    }
}

/// For the first broker's report about a link.
#[derive(Encode, Decode)]
pub struct SyncRequest(
    #[n(0)] String,
    /// Set by a broker that waits for a fresh report.
    #[n(1)]
    Option<bool>,
);

impl PeerRequest for SyncRequest {
    const KIND: u16 = 7;
    type Response = Option<SyncReport>;
}

impl SyncRequest {
    pub async fn serve(self, links: &Links) -> Result<Option<SyncReport>, Infallible> {
        let (link, asked) = (&self.0, Instant::now());
        let mut reports = links.reports.subscribe();
        let is_fresh = |all: &Reports| all.last(link).is_some_and(|(began, _)| *began >= asked);
        let image = links.image();
        let is_served = links.node.is_first_broker() && image.unplaced_topics().is_none();
        let is_known = image.links().link(link).is_some();
        drop(image);
        if self.1 == Some(true) && is_served && is_known {
            let mut timeout = FRESH_TIMEOUT;
            links.reports.send_modify(|all| {
                let reported = all.0.entry(link.clone()).or_default();
                reported.wanted = Some(asked);
                if reported.is_interrupted {
                    timeout = INTERRUPTED_TIMEOUT;
                }
            });
            let ended = reports.wait_for(|all| is_fresh(all) || !all.0.contains_key(link));
            drop(tokio::time::timeout(timeout, ended).await);
        }
        let all = reports.borrow();
        Ok(all.last(link).map(|(_, report)| SyncReport {
            is_fresh: is_fresh(&all),
            ..report.clone()
        }))
    }
}

impl Links {
    pub(crate) async fn fresh_report(&self, link: &str) -> SyncReport {
        let request = SyncRequest(link.to_owned(), Some(true));
        let timeout = FRESH_TIMEOUT.saturating_add(PEER_TIMEOUT);
        let report = async {
            let first = self.image().first_active_broker()?;
            self.connections
                .request(first, &request, timeout)
                .await
                .ok()?
        };
        let report = report.await.unwrap_or_else(|| SyncReport {
            problems: vec!["the source has not been read yet".into()],
            ..SyncReport::default()
        });
        report.doubted_unless_fresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_a_limit_in_bytes_and_counts_what_it_leaves_out() {
        let group = GroupStatus {
            group: "g".repeat(1 << 20),
            state: String::new(),
            is_active: false,
            is_ahead: false,
        };
        let report = SyncReport {
            problems: vec!["p".repeat(30_000); 5],
            groups: vec![group; 5],
            ..SyncReport::default()
        }
        .shortened();
        assert_eq!(report.groups.len(), 3);
        assert_eq!(report.objections[0].name, "unchecked");
        assert_eq!(
            report.problems[2..],
            [
                "3 more problem(s) are not shown",
                "2 more group(s) are not shown"
            ]
        );
    }

    #[test]
    fn a_report_leaves_out_exact_groups_first() {
        let group = |(name, state): (&str, &str)| GroupStatus {
            group: name.repeat(1 << 20),
            state: state.into(),
            is_active: false,
            is_ahead: false,
        };
        let states = [EXACT, EXACT, EXACT, EXACT, "late"];
        let names = ["a", "b", "c", "d", "e"].into_iter();
        let report = SyncReport {
            groups: names.zip(states).map(group).collect(),
            ..SyncReport::default()
        }
        .shortened();
        let kept: Vec<_> = report.groups.iter().map(|one| &one.group[..1]).collect();
        assert_eq!(kept, ["a", "b", "e"]);
        let omitted = ["b", "c", "d", "e", "new"].map(|name| report.omits(&name.repeat(1 << 20)));
        assert_eq!(omitted, [false, true, true, false, false]);
        assert_eq!(report.objections, []);
    }

    #[test]
    fn the_line_of_an_interrupted_link_has_a_limit_and_is_logged_once() {
        let mut report = SyncReport::default();
        let reason = "€".repeat(1 << 20);
        let line = report.interrupt(&reason).unwrap().to_owned();
        assert!(line.ends_with("€…") && line.len() <= MAX_LINE_BYTES + "…".len());
        assert_eq!(report.interrupt(&reason), None);
        assert_eq!(report.problems, [line]);
    }
}
