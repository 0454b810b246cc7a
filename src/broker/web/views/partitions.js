// Each partition as a bar over its offsets: the tiers, an open transaction, and the committed offsets.

import { call } from "../lib/api.js";
import { axis, legend, scale } from "../lib/charts.js";
import { h, svg } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { href } from "../lib/route.js";
import { badge, facts, groupLink, note, pager, warnings } from "../lib/widgets.js";

/** @typedef {{ kind: string, label: string, offsets: (layout: Layout) => [number, number] }} Zone */

/** @type {Zone[]} */
const TIERED_ZONES = [
  { kind: "remote", label: "Remote only", offsets: (at) => [at.log_start_offset, at.local_start_offset] },
  { kind: "local", label: "Local and remote", offsets: (at) => [at.local_start_offset, at.uploaded_until] },
  { kind: "pending", label: "Not yet uploaded", offsets: (at) => [at.uploaded_until, at.high_watermark] },
];
/** @type {Zone[]} */
const LOCAL_ZONES = [{ kind: "local", label: "Local", offsets: (at) => [at.local_start_offset, at.high_watermark] }];
/** @type {Zone} */
const UNSTABLE = { kind: "unstable", label: "Behind an open transaction", offsets: (at) => [at.last_stable_offset, at.high_watermark] };

/** @type {(topic: string, signal: AbortSignal) => Child} */
export function partitionsPanel(topic, signal) {
  return live(signal, {
    load: (page, signal) => call("describe_partitions", { topic, page }, signal),
    render: (found, show) => {
      const zones = [...(found.tiered ? TIERED_ZONES : LOCAL_ZONES), UNSTABLE];
      /** @type {[string, string][]} */
      const entries = zones.map(({ kind, label }) => [kind, label]);
      return [
        warnings(found.warnings),
        legend(...entries, ["mark", "Committed offset"]),
        h(
          "div",
          { class: "card" },
          found.partitions.map((partition) => row(topic, partition, zones)),
        ),
        pager(found.paging, show),
      ];
    },
    everyMs: REFRESH_MS,
  }).element;
}

/**
 * The zones that hold offsets, with their inclusive ranges as text.
 * @type {(zones: Zone[], layout: Layout) => (Zone & { start: number, end: number, text: string })[]}
 */
function occupied(zones, layout) {
  return zones.flatMap((zone) => {
    const [from, to] = zone.offsets(layout);
    const [start, end] = [Math.max(from, layout.log_start_offset), Math.min(to, layout.high_watermark)];
    return start < end ? [{ ...zone, start, end, text: `${zone.label}: ${start} to ${end - 1}` }] : [];
  });
}

/** @type {(topic: string, partition: Partition, zones: Zone[]) => Child} */
function row(topic, { partition, leader, replicas, isr, layout, committed }, zones) {
  const title = h(
    "span",
    {},
    h("strong", {}, `Partition ${partition}`),
    leader === null ? badge("offline", "bad") : h("small", {}, `Leader ${leader}, ${isr.length} of ${replicas.length} in sync`),
    layout?.last_error && badge("tiering fails", "bad"),
  );
  const sizes = layout && h("small", {}, `${size(layout.local_bytes)} local`, h("br"), `${size(layout.remote_bytes)} remote`);
  const groups = committed.map(({ group, offset }) => h("div", {}, groupLink(group), ` at ${offset}`, layout && distance(offset, layout)));
  return h(
    "details",
    { class: "partition", "data-key": partition },
    h(
      "summary",
      { "data-key": partition },
      title,
      layout ? bar(layout, zones, committed) : note("No leader has reported this partition."),
      sizes,
    ),
    facts(
      [
        "Offsets",
        layout &&
          (occupied(zones, layout)
            .map((zone) => zone.text)
            .join(" · ") ||
            "The partition is empty."),
      ],
      ["Last error", layout && layout.last_error],
      ["Upload", layout && layout.upload],
      ["Local retention", layout && layout.local_deletion],
      ["Total retention", layout && layout.deletion],
      ["Groups", groups.length ? groups : null],
      ["On brokers", replicas.map((id) => (isr.includes(id) ? id : `${id} (out of sync)`)).join(", ")],
      ["Records", h("a", { href: href("topic", { name: topic, tab: "records", partition }) }, `Browse partition ${partition}`)],
    ),
  );
}

/** @type {(offset: number, layout: Layout) => string} */
function distance(offset, layout) {
  if (offset < layout.log_start_offset) return ", before the log start offset";
  if (offset > layout.high_watermark) return ", beyond the end of the log";
  return `, ${count(layout.high_watermark - offset)} behind${offset < layout.local_start_offset ? ", in remote segments" : ""}`;
}

/** @type {(layout: Layout, zones: Zone[], committed: Partition["committed"]) => Child} */
function bar(layout, zones, committed) {
  const { log_start_offset: first, high_watermark: last } = layout;
  const [x, width, parts] = [scale(first, last), scale(0, last - first), occupied(zones, layout)];
  const rectangles = parts.map(({ kind, start, end, text }) => {
    const band = kind === UNSTABLE.kind ? { y: 25, height: 3 } : { y: 5, height: 18 };
    return svg("rect", { class: kind, x: x(start), width: width(end - start), ...band }, svg("title", {}, text));
  });
  const marks = committed.map(({ group, offset }) =>
    svg("rect", { class: "mark", x: x(offset), width: 4, height: 28, rx: 2 }, svg("title", {}, `${group}: ${offset}`)),
  );
  const label = parts.map((part) => part.text).join(", ") || "Empty";
  const track = svg("rect", { class: "track", y: 5, height: 18, width: "100%" });
  return h("div", {}, svg("svg", { class: "bar", role: "img", "aria-label": label }, track, rectangles, marks), axis(first, last));
}
