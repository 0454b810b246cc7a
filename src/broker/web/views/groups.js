// The list of groups and one group. Brokers keep no history of the lag, so the browser samples it.

/** @import { Sample } from "../lib/charts.js" */
/** @import { View } from "../lib/route.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { lineChart, meter, sparkline } from "../lib/charts.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input, select } from "../lib/fields.js";
import { count, counted } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { href, navigate, remember } from "../lib/route.js";
import { announce, badge, empty, groupLink, heading, note, pager, stats, table, topicLink, warnings } from "../lib/widgets.js";
import { resetOffsets } from "./reset.js";

const GROUP_REFRESH_MS = 2000;
const HISTORY_MS = 900_000;
const LISTED_TOPICS = 3;

/** @type {Map<string, Sample[]>} */
const histories = new Map();

/** @type {() => void} */
export const forgetLag = () => histories.clear();

/** @type {<Group extends GroupSummary>(summary: Group) => Group & { samples: Sample[] }} */
function sampled(summary) {
  const time = Date.now();
  for (const [id, samples] of histories) if (time - (samples.at(-1)?.time ?? 0) > HISTORY_MS) histories.delete(id);
  const recent = histories.get(summary.group.id)?.filter((sample) => time - sample.time <= HISTORY_MS) ?? [];
  const samples = [...recent, { time, value: summary.lag }];
  histories.set(summary.group.id, samples);
  return { ...summary, samples };
}

/** @type {(state: string) => Child} */
const stateBadge = (state) => badge(state, state === "Stable" ? "good" : state === "Empty" ? undefined : "warn");

/** @type {View} */
export function groupsView(parameters, signal) {
  const filter = input({ type: "search", value: parameters.get("filter") ?? "" });
  const sort = select([
    ["name", "Name"],
    ["lag", "Lag"],
  ]);
  sort.value = parameters.get("sort") === "lag" ? "lag" : "name";
  const list = live(signal, {
    load: async (page, signal) => {
      const found = await call("list_groups", { filter: filter.value, sort: sort.value, page }, signal);
      return { ...found, groups: found.groups.map(sampled) };
    },
    render: (found, show) => [
      warnings(found.warnings),
      found.groups.length
        ? table("Groups", found.groups, [
            ["Group", ({ group }) => groupLink(group.id), "name"],
            ["Type", ({ group }) => group.kind],
            ["State", ({ group }) => stateBadge(group.state)],
            ["Topics", ({ topics }) => topicList(topics), "name"],
            ["Lag", ({ lag }) => count(lag), "number"],
            ["Trend", ({ samples }) => sparkline(samples)],
          ])
        : !found.warnings.length &&
          empty(filter.value ? "No group matches" : "No groups", "A group appears when a consumer joins it, if you may describe it."),
      pager(found.paging, show),
    ],
    everyMs: REFRESH_MS,
  });
  const oninput = () => {
    remember({ filter: filter.value, sort: sort.value === "lag" ? "lag" : "" });
    list.show(0);
  };
  return [heading("Groups"), h("div", { class: "toolbar", oninput }, field("Filter", filter), field("Sort by", sort)), list.element];
}

/** @type {(topics: string[]) => Child} */
function topicList(topics) {
  const more = topics.length - LISTED_TOPICS;
  return [
    topics.slice(0, LISTED_TOPICS).map((topic) => h("div", {}, topicLink(topic))),
    more > 0 && h("small", {}, `and ${count(more)} more`),
  ];
}

/** @type {View} */
export function groupView(parameters, signal) {
  const group = parameters.get("id") ?? "";
  let member_page = 0;
  const details = live(signal, {
    load: async (page, signal) => sampled(await call("describe_group", { group, page, member_page }, signal)),
    render: (found, show) => [
      warnings(found.warnings),
      stats(
        ["Lag", count(found.lag)],
        ["Members", count(found.member_paging.total), stateBadge(found.group.state)],
        ["Type", found.group.kind],
        ["Coordinator", `Broker ${found.group.coordinator}`],
      ),
      h("div", { class: "heading" }, h("h2", {}, "Lag"), note("Sampled while the console is open")),
      lineChart(found.samples),
      h(
        "div",
        { class: "heading" },
        h("h2", {}, "Offsets"),
        action("Reset offsets", found.denials.reset, () => resetOffsets(found, show)),
        action("Delete group", found.denials.delete, () => deleteGroup(found)),
      ),
      offsetTable(found),
      found.group.kind !== "share" &&
        found.offsets.some(({ offset }) => offset === null) &&
        note("Without a committed offset, all records of a partition count as lag."),
      pager(found.paging, show),
      h("h2", {}, "Members"),
      memberTable(found),
      pager(found.member_paging, (page) => {
        member_page = page;
        show();
      }),
    ],
    everyMs: GROUP_REFRESH_MS,
  });
  return [heading(group.trim() ? group : JSON.stringify(group)), details.element];
}

/** @type {(details: GroupDetails) => void} */
function deleteGroup({ group, topics }) {
  const run = async () => {
    await call("delete_group", { group: group.id });
    announce(`Deleted group ${group.id}.`);
    navigate("groups");
  };
  const body = [
    warnings([
      "This deletes all offsets of the group, also in topics that you may not describe, and cannot be undone.",
      "A consumer that returns starts where its reset policy says, and so skips or repeats records.",
    ]),
    note(`The group consumes ${counted(topics.length, "topic")} that you may describe.`),
    topicList(topics),
  ];
  openDialog({ title: `Delete group ${group.id}?`, body, action: { label: "Delete group", destructive: true, run } });
}

/** @type {(details: GroupDetails) => Child} */
function offsetTable({ group, offsets }) {
  if (!offsets.length) return empty("No offsets", "The group has none in the topics that you may describe.");
  const largest = Math.max(...offsets.map(({ lag }) => lag ?? 0));
  return table("Offsets", offsets, [
    ["Topic", ({ topic }) => topicLink(topic), "name"],
    ["Partition", ({ partition }) => partition, "number"],
    [
      group.kind === "share" ? "Start offset" : "Committed offset",
      ({ topic, partition, offset }) =>
        offset === null
          ? badge("none", "warn")
          : h(
              "a",
              {
                href: href("topic", { name: topic, tab: "records", partition, from: "offset", offset }),
                "data-key": `${topic}-${partition}`,
              },
              offset,
            ),
      "number",
    ],
    [
      "End offset",
      ({ offset, end_offset }) => [offset !== null && offset > (end_offset ?? offset) && badge("out of range", "bad"), end_offset ?? "–"],
      "number",
    ],
    ["Lag", ({ lag }) => [count(lag), meter(largest, ["pending", lag ?? 0])], "number"],
  ]);
}

/** @type {(details: GroupDetails) => Child} */
function memberTable({ members }) {
  if (!members.length) return empty("No members", "No client is in this group now.");
  return table("Members", members, [
    ["Member", ({ id }) => id, "name"],
    ["Client id", ({ client_id }) => client_id, "name"],
    ["Host", ({ host }) => host],
    [
      "Assignment",
      ({ assignment }) => Object.entries(assignment).map(([name, numbers]) => h("div", {}, `${name}: ${numbers.join(", ")}`)),
      "name",
    ],
  ]);
}
