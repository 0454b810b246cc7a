// The monthly cost of all topics or of one, with the current settings or with others.

/** @import { View } from "../lib/route.js" */
import { call } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { field, form, input, select } from "../lib/fields.js";
import { dollars, duration } from "../lib/format.js";
import { live } from "../lib/live.js";
import { href } from "../lib/route.js";
import { empty, heading, note, pager, stats, table, topicLink, warnings } from "../lib/widgets.js";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** @type {View} */
export const costView = (_, signal) => [heading("Cost"), costPanel(undefined, signal)];

/** @type {(name: string, choicesMs: number[]) => HTMLSelectElement} */
function retentionSelect(name, choicesMs) {
  /** @type {[string, string][]} */
  const options = choicesMs.map((ms) => [`${name}=${ms}`, ms < 0 ? "Unlimited" : duration(ms)]);
  return select([["", "Unchanged"], ...options]);
}

/**
 * Loads only on request, because a report reads the bucket.
 * @type {(topic: string | undefined, signal: AbortSignal) => Child}
 */
export function costPanel(topic, signal) {
  const total = retentionSelect("retention.ms", [...[1, 7, 30, 90, 365].map((days) => days * DAY_MS), -1]);
  const local = retentionSelect("local.retention.ms", [HOUR_MS, 6 * HOUR_MS, DAY_MS, 7 * DAY_MS]);
  const tiered = select([
    ["", "Unchanged"],
    ["remote.storage.enable=true", "On"],
    ["remote.storage.enable=false", "Off"],
  ]);
  const relayed = select([
    ["", "Unchanged"],
    ["strandline.relay.enable=true", "On, with 300 ms more latency"],
    ["strandline.relay.enable=false", "Off"],
  ]);
  const format = select([
    ["", "Unchanged"],
    ["strandline.remote.format=parquet", "Parquet"],
    ["strandline.remote.format=segment", "Plain segments"],
  ]);
  const others = input({ type: "search", placeholder: "strandline.remote.storage.class=STANDARD_IA" });
  let whatIf = "";
  const report = live(signal, {
    load: (page, signal) => call("cost", { topic, what_if: whatIf || undefined, page }, signal),
    render: (cost, show) => [totals(cost), topicCosts(cost), pager(cost.paging, show), savings(cost)],
  });
  const estimate = () => {
    whatIf = [total, local, tiered, relayed, format, others]
      .map(({ value }) => value.trim())
      .filter(Boolean)
      .join(",");
    report.show(0);
  };
  const fields = [
    field("Retention", total),
    field("Local retention", local),
    field("Tiered storage", tiered),
    field("Relay", relayed),
    field("Remote format", format),
    field("Other settings", others),
  ];
  return [
    form({ class: "toolbar", "aria-label": "What-if" }, estimate, fields, h("button", { class: "primary" }, "What if?")),
    report.element,
  ];
}

/** @type {(cost: Cost) => boolean} */
const isWhatIf = ({ report }) => Object.keys(report.what_if).length > 0;

/** @type {(cost: Cost) => Child} */
function totals(cost) {
  const { report } = cost;
  const periodMs = report.period_seconds * 1000;
  /** @type {(amount: number, otherwise: string) => string} */
  const remark = (amount, otherwise) => (isWhatIf(cost) ? `instead of ${dollars(amount)}; nothing was changed` : otherwise);
  return [
    warnings([...report.missing, ...report.relay_notes]),
    stats(
      ["Per month", dollars(report.dollars_per_month), remark(cost.current, "at today's size")],
      ["Projected per month", dollars(cost.projected), remark(cost.current_projected, "at full retention, or after a year")],
      ["Without tiered storage", dollars(cost.without_tiering), "at today's size"],
    ),
    report.format_notes.map((text) => note(`Note: ${text}.`)),
    note(
      `Prices of ${report.prices_date} (${report.prices_source}). Rates are measured over ${duration(periodMs)}`,
      periodMs < DAY_MS ? ", so requests, traffic and projections may be far from a month's." : ".",
      report.other_dollars_per_month > 0 &&
        ` The totals include ${dollars(report.other_dollars_per_month)} for deleted topics, metadata, listings and checks.`,
    ),
  ];
}

/** @type {(cost: Cost) => Child} */
function topicCosts(cost) {
  if (!cost.report.topics.length) return empty("No topics", "The report has the topics that you may describe.");
  /** @type {(row: TopicCost) => Child} */
  const before = (row) => isWhatIf(cost) && h("small", {}, `instead of ${dollars(row.current_projected_dollars_per_month)}`);
  /** @type {(row: TopicCost) => Child} */
  const relaySaving = ({ relay_saving_dollars_per_month: saved }) => saved > 0 && h("small", {}, `the relay saves ${dollars(saved)}`);
  return table("Cost of each topic", cost.report.topics, [
    ["Topic", ({ topic }) => h("a", { href: href("topic", { name: topic, tab: "cost" }) }, topic), "name"],
    ["Local disk", (row) => dollars(row.dollars.local_disk), "number"],
    ["Remote storage", (row) => dollars(row.dollars.remote_storage), "number"],
    ["Requests", (row) => dollars(row.dollars.requests), "number"],
    ["Restore points", (row) => dollars(row.dollars.restore_points), "number"],
    ["Cross-zone", (row) => [dollars(row.dollars.cross_zone), relaySaving(row)], "number"],
    ["Total", (row) => h("strong", {}, dollars(row.dollars_per_month)), "number"],
    ["Projected", (row) => [dollars(row.projected_dollars_per_month), before(row)], "number"],
  ]);
}

/** @type {(cost: Cost) => Child} */
function savings(cost) {
  if (isWhatIf(cost) || !cost.report.savings.length) return null;
  return [
    h("h2", {}, "Largest projected savings, each on its own"),
    table("Savings", cost.report.savings, [
      ["Per month", (saving) => dollars(saving.dollars_per_month), "number"],
      ["Topic", (saving) => topicLink(saving.topic), "name"],
      ["Change", (saving) => [saving.effect, h("small", {}, h("code", {}, saving.command))], "name"],
    ]),
  ];
}
