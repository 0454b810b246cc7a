// One topic: its summary, its tabs and its actions.

/** @import { View } from "../lib/route.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input } from "../lib/fields.js";
import { counted, dateTime, size } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { href, navigate } from "../lib/route.js";
import { announce, heading, note, tabbed, warnings } from "../lib/widgets.js";
import { costPanel } from "./cost.js";
import { partitionsPanel } from "./partitions.js";
import { produceRecord } from "./produce.js";
import { recordsPanel } from "./records.js";
import { addPartitions, deleteRecords } from "./resize.js";
import { cloneTopic } from "./restore.js";
import { settingsPanel } from "./settings.js";
import { topicBadges } from "./topics.js";
import { trafficPanel } from "./traffic.js";

/** @type {View} */
export function topicView(parameters, signal) {
  const [name, chosen] = [parameters.get("name") ?? "", parameters.get("tab") ?? "partitions"];
  /** @type {[string, string, () => Child][]} */
  const tabs = [
    ["partitions", "Partitions", () => partitionsPanel(name, signal)],
    ["records", "Records", () => recordsPanel(name, parameters, signal)],
    ["traffic", "Traffic", () => trafficPanel(name, signal)],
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
