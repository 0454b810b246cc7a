//! Throttled users, and the audit log.

use super::page::Page;
use crate::admin::Observed;

pub(super) fn render(page: &mut Page, broker: &Observed) {
    const REQUESTS: &str = "strandline_quota_throttled_requests_total";
    const SECONDS: &str = "strandline_quota_throttle_seconds_total";
    const DROPPED: &str = "strandline_audit_dropped_lines_total";
    let throttled = broker.quotas.throttled.counters();
    page.family(
        REQUESTS,
        "counter",
        "Requests that exceeded a quota of their user.",
    );
    for ((quota, user), (requests, _)) in &throttled {
        page.sample(REQUESTS, &[("quota", quota), ("user", user)], *requests);
    }
    page.family(
        SECONDS,
        "counter",
        "Throttle time in the responses to a user.",
    );
    for ((quota, user), (_, wait)) in &throttled {
        page.sample(
            SECONDS,
            &[("quota", quota), ("user", user)],
            wait.as_secs_f64(),
        );
    }
    page.family(
        DROPPED,
        "counter",
        "Lines of the audit log that were dropped because its queue was full.",
    );
    page.sample(DROPPED, &[], broker.audit.dropped_lines());
}
