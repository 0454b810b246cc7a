//! Throttled users, and the audit log.

use super::page::Page;
use strandline_api::Services;

pub(super) fn render(page: &mut Page, broker: &Services) {
    let throttled = broker.quotas.throttled.counters();
    let name = "strandline_quota_throttled_requests_total";
    let help = "Requests that exceeded a quota of their user.";
    let family = page.counter(name, help);
    for ((quota, user), (requests, _)) in &throttled {
        family.sample(&[("quota", quota), ("user", user)], *requests);
    }
    let name = "strandline_quota_throttle_seconds_total";
    let help = "Throttle time in the responses to a user.";
    let family = page.counter(name, help);
    for ((quota, user), (_, wait)) in &throttled {
        family.sample(&[("quota", quota), ("user", user)], wait.as_secs_f64());
    }
    let name = "strandline_audit_dropped_lines_total";
    let help = "Lines of the audit log that were dropped because its queue was full.";
    page.counter(name, help).set(broker.audit.dropped_lines());
}
