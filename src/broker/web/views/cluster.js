// The overview, the list of brokers, and one broker.

/** @import { View } from "../lib/route.js" */
/** @import { Column } from "../lib/widgets.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { meter } from "../lib/charts.js";
import { h } from "../lib/dom.js";
import { count, duration, size, sum } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { href } from "../lib/route.js";
import { badge, heading, note, stats, table, warnings } from "../lib/widgets.js";
import { decommissionAction, operationsInProgress, previewBalance } from "./balancing.js";
import { settingsPanel } from "./settings.js";
import { topicTable } from "./topics.js";
import { trafficPanel } from "./traffic.js";

const LARGEST_TOPICS = 5;
const HEALTH_TONES = /** @type {const} */ ({ healthy: "good", degraded: "warn", unavailable: "bad" });

/** @type {(signal: AbortSignal, render: (cluster: Cluster, changed: () => void) => Child) => HTMLElement} */
function liveCluster(signal, render) {
  return live(signal, { load: (_, signal) => call("describe_cluster", {}, signal), render, everyMs: REFRESH_MS }).element;
}

/** @type {View} */
export function overviewView(_, signal) {
  const largest = live(signal, {
    load: (_, signal) => call("list_topics", { sort: "size" }, signal),
    render: ({ topics }) => topicTable(topics.slice(0, LARGEST_TOPICS)),
    everyMs: REFRESH_MS,
  });
  const cluster = liveCluster(signal, (cluster, changed) => [
    summary(cluster),
    h("h2", {}, "Brokers"),
    operationsInProgress(cluster, changed),
    brokerTable(cluster),
  ]);
  const traffic = [h("h2", {}, "Traffic"), trafficPanel(undefined, signal)];
  return [heading("Overview"), cluster, traffic, h("h2", {}, "Largest topics"), largest.element];
}

/** @type {View} */
export function brokersView(_, signal) {
  const brokers = liveCluster(signal, (cluster, changed) => {
    const denial = cluster.denial ?? (cluster.status.operations.balancing ? "a balance is running" : null);
    return [
      h(
        "div",
        { class: "actions" },
        action("Balance", denial, () => previewBalance(changed), { class: "primary" }),
      ),
      operationsInProgress(cluster, changed),
      brokerTable(cluster, ["Action", (broker) => decommissionAction(cluster, broker.id, changed), "number"]),
      h("h2", {}, "Metadata quorum"),
      quorumTable(cluster),
    ];
  });
  return [heading("Brokers"), brokers];
}

/** @type {View} */
export function brokerView(parameters, signal) {
  const broker = Number(parameters.get("id"));
  return [heading(`Broker ${broker}`), settingsPanel({ broker }, signal)];
}

/** @type {(cluster: Cluster) => Child} */
function summary({ status, topics, remote_bytes }) {
  const up = status.brokers.filter((broker) => broker.state !== "down").length;
  const atLeast = status.brokers.some((broker) => broker.local_bytes === null) ? "≥ " : "";
  const age = status.restore_point_age_ms;
  return [
    note(badge(status.health, HEALTH_TONES[status.health]), ` Cluster ${status.cluster_id}`),
    warnings(status.problems),
    stats(
      ["Brokers up", `${up} of ${status.brokers.length}`],
      ["Topics", count(topics), "without internal ones"],
      ["Partitions", count(status.partitions), `${count(status.offline_partitions)} offline`],
      ["Under-replicated", count(status.under_replicated_partitions), "partitions"],
    ),
    stats(
      ["Local", atLeast + size(sum(status.brokers.map((broker) => broker.local_bytes ?? 0))), "all replicas"],
      ["Remote", size(remote_bytes), "all topics, with shared segments of clones"],
      ["Upload lag", atLeast + size(status.copy_lag_bytes), status.copy_lag_bytes > 0 && `oldest segment ${duration(status.copy_lag_ms)}`],
      ["Newest restore point", age === null ? "None" : `${duration(age)} ago`],
    ),
  ];
}

/** @type {(cluster: Cluster, ...more: Column<Broker>[]) => Child} */
function brokerTable({ status: { brokers }, listeners }, ...more) {
  const largest = Math.max(...brokers.map((broker) => broker.local_bytes ?? 0));
  return table("Brokers", brokers, [
    ["Broker", ({ id }) => h("a", { href: href("broker", { id }) }, `Broker ${id}`)],
    ["State", ({ state }) => badge(state, state === "up" ? "good" : state === "down" ? "bad" : "warn")],
    ["Listeners", ({ id }) => listeners[id]?.map((listener) => h("div", {}, listener))],
    ["Rack", ({ rack }) => rack ?? "–"],
    ["Replicas", (broker) => count(broker.replicas), "number"],
    ["Leaders", (broker) => count(broker.leaders), "number"],
    ["Local", (broker) => [size(broker.local_bytes), meter(largest, ["local", broker.local_bytes ?? 0])], "number"],
    ["Free", (broker) => size(broker.free_bytes), "number"],
    ...more,
  ]);
}

/** @type {(cluster: Cluster) => Child} */
function quorumTable({ status: { quorum } }) {
  if (!quorum) return warnings(["The metadata quorum has no leader."]);
  return table("Voters", quorum.voters, [
    ["Voter", ({ id }) => id],
    ["Role", ({ id }) => (id === quorum.leader ? `Active controller, epoch ${quorum.epoch}` : "Follower")],
    ["State", ({ reachable }) => (reachable ? badge("reachable", "good") : badge("unreachable", "bad"))],
  ]);
}
