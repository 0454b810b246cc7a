// The cluster links, each with its mirrors, groups and problems.

/** @import { View } from "../lib/route.js" */
import { call } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, duration, sum } from "../lib/format.js";
import { live } from "../lib/live.js";
import { badge, empty, groupLink, heading, note, table, topicLink, warnings } from "../lib/widgets.js";

const MAX_ROWS = 200;

/** @type {(mirror: Mirror) => Child} */
const stateOf = ({ state, problem }) => badge(state, state === "failed" ? "bad" : problem || state === "paused" ? "warn" : "good");

/** @type {(link: Link) => Child} */
function linkSection({ name, source_cluster_id, topics, seconds_left, problems, promotion_obstacle, objections, mirrors, groups }) {
  const concerns = [...new Set([...problems, ...objections.map(({ message }) => message)])];
  const left = seconds_left ? ` About ${duration(seconds_left * 1000)} left.` : "";
  const isCut = Math.max(mirrors.length, groups.length) > MAX_ROWS;
  const troubled = mirrors.toSorted((a, b) => Number(b.problem !== null) - Number(a.problem !== null));
  const inexact = groups.toSorted((a, b) => Number(b.state !== "exact") - Number(a.state !== "exact"));
  return [
    h("h2", {}, name),
    note(`Topics ${topics} of cluster ${source_cluster_id}: ${count(sum(mirrors.map(({ offsets }) => offsets)))} offsets here.${left}`),
    warnings([...concerns.slice(0, MAX_ROWS), ...(promotion_obstacle ? [`The promotion waits: ${promotion_obstacle}.`] : [])]),
    table(`Mirrors of ${name}`, troubled.slice(0, MAX_ROWS), [
      ["Topic", ({ topic }) => topicLink(topic), "name"],
      ["State", stateOf],
      ["Partitions", ({ partitions }) => count(partitions), "number"],
      ["Offsets", ({ offsets }) => count(offsets), "number"],
      ["Lag", ({ lag }) => count(lag), "number"],
      ["Problem", ({ problem, cancellation, is_throttled }) => problem ?? cancellation ?? (is_throttled ? "throttled by the source" : null)],
    ]),
    groups.length > 0 &&
      table(`Groups of ${name}`, inexact.slice(0, MAX_ROWS), [
        ["Group", ({ group }) => groupLink(group), "name"],
        ["Committed offsets", ({ state }) => state],
      ]),
    isCut && note(`Each table shows ${MAX_ROWS} rows, problems first. The command strandline link status lists all.`),
  ];
}

/** @type {View} */
export function linksView(_, signal) {
  const list = live(signal, {
    load: (_, signal) => call("list_links", {}, signal),
    render: ({ links }) =>
      links.length
        ? links.map(linkSection)
        : empty("No links", "strandline link create copies another cluster's topics at the same offsets."),
    everyMs: 5000,
  });
  return [heading("Links"), list.element];
}
