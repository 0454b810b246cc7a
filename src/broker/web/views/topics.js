// The list of topics, and the dialog that creates one.

/** @import { View } from "../lib/route.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { meter } from "../lib/charts.js";
import { openDialog } from "../lib/dialog.js";
import { h, refill } from "../lib/dom.js";
import { field, input, integerInput, integerOf, parsePairs, select, textarea } from "../lib/fields.js";
import { count, size } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { navigate, remember } from "../lib/route.js";
import { announce, badge, empty, heading, pager, table, topicLink, warnings } from "../lib/widgets.js";

/** @type {View} */
export function topicsView(parameters, signal) {
  const filter = input({ type: "search", value: parameters.get("filter") ?? "" });
  const sort = select([
    ["name", "Name"],
    ["size", "Size"],
    ["partitions", "Partitions"],
  ]);
  const internal = input({ type: "checkbox" });
  const actions = h("div", { class: "actions" });
  const list = live(signal, {
    load: (page, signal) => call("list_topics", { filter: filter.value, sort: sort.value, internal: internal.checked, page }, signal),
    render: (found, show) => {
      refill(actions, action("Create topic", found.denial, createTopic, { class: "primary" }));
      return [
        warnings(found.warnings),
        filter.value && !found.topics.length ? empty("No topic matches", "Try a shorter filter.") : topicTable(found.topics),
        pager(found.paging, show),
      ];
    },
    everyMs: REFRESH_MS,
  });
  const oninput = () => {
    remember({ filter: filter.value });
    list.show(0);
  };
  return [
    heading("Topics", actions),
    h("div", { class: "toolbar", oninput }, field("Filter", filter), field("Sort by", sort), field("Internal topics", internal)),
    list.element,
  ];
}

/** @type {(topic: Topic) => Child} */
export function topicBadges(topic) {
  return [
    topic.internal && badge("internal"),
    topic.tiered && badge("tiered"),
    topic.link !== null && badge(`mirror of link ${topic.link}`, "warn"),
    topic.offline > 0 && badge(`${topic.offline} offline`, "bad"),
    topic.under_replicated > 0 && badge(`${topic.under_replicated} under-replicated`, "warn"),
  ];
}

/** @type {(topics: Topic[]) => Child} */
export function topicTable(topics) {
  if (!topics.length) return empty("No topics", "Create one under Topics. The list has only the topics that you may describe.");
  const largest = Math.max(...topics.flatMap((topic) => [topic.local_bytes ?? 0, topic.remote_bytes]));
  return table("Topics", topics, [
    ["Topic", (topic) => [topicLink(topic.name), " ", topicBadges(topic)], "name"],
    ["Partitions", (topic) => count(topic.partitions), "number"],
    ["Replicas", (topic) => topic.replication_factor, "number"],
    ["Offsets", (topic) => count(topic.offsets), "number"],
    ["Local", (topic) => [size(topic.local_bytes), meter(largest, ["local", topic.local_bytes ?? 0])], "number"],
    ["Remote", (topic) => [size(topic.remote_bytes), meter(largest, ["remote", topic.remote_bytes])], "number"],
  ]);
}

/** @type {() => void} */
function createTopic() {
  const [name, settings] = [input({ required: true }), textarea(4)];
  const [partitions, replicas] = [integerInput({ placeholder: "Default" }), integerInput({ placeholder: "Default" })];
  const tiered = select([
    ["", "Default"],
    ["true", "On"],
    ["false", "Off"],
  ]);
  const run = async () => {
    const given = new Map(tiered.value ? [["remote.storage.enable", tiered.value]] : []);
    for (const [key, value] of parsePairs(settings.value)) {
      if (given.has(key)) throw new Error(`${key} is given twice.`);
      given.set(key, value);
    }
    const topic = name.value.trim();
    await call("create_topic", {
      topic,
      partitions: integerOf(partitions),
      replication_factor: integerOf(replicas),
      settings: Object.fromEntries(given),
    });
    announce(`Created topic ${topic}.`);
    navigate("topic", { name: topic });
  };
  const body = [
    field("Name", name),
    h("div", { class: "toolbar" }, field("Partitions", partitions), field("Replication factor", replicas), field("Tiered storage", tiered)),
    field("Settings", settings, "One NAME=VALUE on each line, such as retention.ms=7d."),
  ];
  openDialog({ title: "Create a topic", body, action: { label: "Create", run } });
}
