// One topic: its summary, its tabs and its actions.

/** @import { View } from "../lib/route.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input } from "../lib/fields.js";
import { count, counted, dateTime, size } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { href, navigate } from "../lib/route.js";
import { announce, empty, facts, heading, note, stats, tabbed, table, warnings } from "../lib/widgets.js";
import { costPanel } from "./cost.js";
import { partitionsPanel } from "./partitions.js";
import { produceRecord } from "./produce.js";
import { recordsPanel } from "./records.js";
import { addPartitions, deleteRecords } from "./resize.js";
import { cloneTopic } from "./restore.js";
import { settingsPanel } from "./settings.js";
import { topicBadges } from "./topics.js";
import { trafficPanel } from "./traffic.js";

/** The Table tab lists at most so many end offsets, and so many missing ranges. */
const MAX_LISTED = 100;

/** @type {View} */
export function topicView(parameters, signal) {
  const [name, chosen] = [parameters.get("name") ?? "", parameters.get("tab") ?? "partitions"];
  /** @type {[string, string, () => Child][]} */
  const tabs = [
    ["partitions", "Partitions", () => partitionsPanel(name, signal)],
    ["records", "Records", () => recordsPanel(name, parameters, signal)],
    ["traffic", "Traffic", () => trafficPanel(name, signal)],
    ["table", "Table", () => tablePanel(name, signal)],
    ["settings", "Settings", () => settingsPanel({ topic: name }, signal)],
    ["cost", "Cost", () => costPanel(name, signal)],
  ];
  const panel = h(
    "div",
    { class: "stack", hidden: true },
    tabbed("Topic", tabs, chosen, (tab) => href("topic", { name, tab })),
  );
  const summary = live(signal, {
    load: (_, signal) => call("describe_topic", { topic: name }, signal),
    render: ({ topic, denials }) => {
      // A missing topic shows one error, and no tabs.
      panel.hidden = false;
      const actions = !topic.internal && [
        action("Produce record", denials.produce, () => produceRecord(name), { class: "primary" }),
        action("Add partitions", denials.add_partitions, () => addPartitions(topic)),
        action("Clone", denials.clone, () => cloneTopic(name)),
        action("Delete records", denials.delete_records, () => deleteRecords(name)),
        action("Delete", denials.delete, () => deleteTopic(topic, signal)),
      ];
      return h("div", { class: "heading" }, note(topicBadges(topic), ` ${contents(topic)}`), actions);
    },
    everyMs: REFRESH_MS,
  });
  return [heading(name || "Topic"), summary.element, panel];
}

/** @type {(topic: Topic) => string} */
function contents(topic) {
  const local = topic.offsets === null ? "an unknown local size" : `${counted(topic.offsets, "offset")}, ${size(topic.local_bytes)} local`;
  return `${counted(topic.partitions, "partition")}, ${local} and ${size(topic.remote_bytes)} remote`;
}

/** @type {(topic: string, signal: AbortSignal) => Child} */
function tablePanel(topic, signal) {
  const advice = "With strandline.remote.format=parquet, a tiered topic's remote segments become Parquet files, which SQL engines can read.";
  return live(signal, {
    load: (_, signal) => call("describe_table", { topic }, signal),
    render: (status) =>
      status
        ? [
            warnings(status.error ? [`The table was not read: ${status.error}`] : []),
            status.is_unchecked && note("The time has not sufficed to check that the table's metadata is complete."),
            conversion(status),
            status.table ? tableContents(status, status.table) : status.has_table && !status.error && note("The table is not written yet."),
          ]
        : empty("No table", advice),
    everyMs: REFRESH_MS,
  }).element;
}

/** @type {(status: TableStatus) => Child} */
function conversion({ has_table, segments, unconverted_segments: left, is_outdated, is_unchecked }) {
  const format = has_table ? "Parquet" : "plain segments";
  // The number can come from the table, which is then older than the segments.
  const about = is_outdated || is_unchecked ? "about " : "";
  return left > 0 && note(`Converting to ${format}: ${about}${count(left)} of ${counted(segments, "segment")} left.`);
}

/** @type {(status: TableStatus, summary: TableSummary) => Child} */
function tableContents({ topic, location }, summary) {
  const { missing_offsets: missing, file_bytes, segment_bytes } = summary;
  const ends = Object.entries(summary.end_offsets).map(([partition, end]) => `${end} in partition ${partition}`);
  /** @type {(all: unknown[], noun: string) => Child} */
  const rest = (all, noun) => all.length > MAX_LISTED && note(`The first ${MAX_LISTED} of ${counted(all.length, noun)} are shown.`);
  const query = location && `SELECT * FROM iceberg_scan('${location.replaceAll("'", "''")}') LIMIT 10;`;
  return [
    stats(
      ["Rows", count(summary.rows), `as of ${dateTime(summary.updated_ms)}`],
      ["Files", count(summary.files)],
      ["Size", size(file_bytes), segment_bytes > 0 && `${(file_bytes / segment_bytes).toFixed(2)} of the size as plain segments`],
    ),
    facts(
      ["End offsets", ends.length ? [ends.slice(0, MAX_LISTED).join(" · "), rest(ends, "partition")] : "No segment is uploaded yet."],
      ["Location", location && h("code", {}, location)],
      ["Catalog", [h("code", {}, `kafka."${topic}"`), " in the Iceberg REST catalog at /iceberg of each broker's HTTP listener"]],
      ["Query in DuckDB", query && h("code", {}, query)],
    ),
    missing.length > 0 && [
      h("h2", {}, "Offsets that the table lacks"),
      table("Missing offsets", missing.slice(0, MAX_LISTED), [
        ["Partition", (range) => range.partition, "number"],
        ["Offsets", (range) => `${range.start_offset} to ${range.end_offset - 1}`, "number"],
        ["Reason", (range) => range.reason, "name"],
      ]),
      rest(missing, "range"),
    ],
  ];
}

/** @type {(topic: Topic, signal: AbortSignal) => void} */
function deleteTopic(topic, signal) {
  const typed = input({ required: true });
  const run = async () => {
    if (typed.value !== topic.name) throw new Error("The name differs, so nothing was deleted.");
    await call("delete_topic", { id: topic.id });
    announce(`Deleted topic ${topic.name}.`);
    navigate("topics");
  };
  const backup = live(signal, {
    load: (_, signal) => call("preview_deletion", { topic: topic.name }, signal),
    render: ({ saved_at_ms }) =>
      saved_at_ms === null
        ? warnings(["No complete restore point has this topic's records, so do not count on an undelete."])
        : note(
            `An undelete brings back the records until ${dateTime(saved_at_ms)}, while that restore point is kept. ` +
              "From strandline.version 4 on, it brings back the later records too, if the next restore point saves them within an hour and no disk is full.",
          ),
  });
  const body = [
    warnings([`This deletes ${contents(topic)}, and the committed offsets of all groups for this topic.`]),
    backup.element,
    field("Type the topic's name", typed),
  ];
  openDialog({ title: `Delete ${topic.name}?`, body, action: { label: "Delete topic", destructive: true, run } });
}
