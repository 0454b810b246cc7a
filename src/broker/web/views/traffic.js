// The charts of the last hour, for the cluster or one topic.

/** @import { Quantity } from "../lib/charts.js" */
import { call } from "../lib/api.js";
import { lineChart } from "../lib/charts.js";
import { h } from "../lib/dom.js";
import { duration, size } from "../lib/format.js";
import { live, REFRESH_MS } from "../lib/live.js";
import { note, warnings } from "../lib/widgets.js";

/** The charts of a young cluster leave out the time before its start, down to this many steps. */
const MIN_STEPS = 10;

/** @type {Quantity["format"]} */
const rate = (bytes) => (bytes === null ? size(null) : `${size(bytes)}/s`);

/** @type {[keyof TrafficSeries, Quantity][]} */
const CHARTS = [
  ["bytes_in", { name: "Bytes in", format: rate }],
  ["bytes_out", { name: "Bytes out", format: rate }],
  ["remote_bytes", { name: "Remote reads", format: rate }],
  ["copy_lag_bytes", { name: "Upload lag", format: size }],
];

/** @type {(topic: string | undefined, signal: AbortSignal) => Child} */
export function trafficPanel(topic, signal) {
  return live(signal, {
    load: (_, signal) => call("describe_traffic", { topic }, signal),
    render: (traffic) => {
      const newest = Math.floor(Date.now() / traffic.step_ms);
      const firstKnown = traffic.bytes_in.findIndex((value) => value !== null);
      const first = Math.min(Math.max(firstKnown, 0), traffic.bytes_in.length - MIN_STEPS);
      const charts = CHARTS.map(([series, quantity]) => {
        const values = traffic[series].slice(first);
        const samples = values.map((value, index) => ({ time: (newest - values.length + 1 + index) * traffic.step_ms, value }));
        const now = values.at(-1) ?? values.at(-2) ?? null;
        return h(
          "figure",
          {},
          h("figcaption", {}, `${quantity.name} `, h("strong", {}, quantity.format(now))),
          lineChart(samples, quantity),
        );
      });
      return [
        warnings(traffic.warnings),
        h("div", { class: "charts" }, charts),
        note(`Up to an hour in steps of ${duration(traffic.step_ms)}, without replication. Remote reads are a part of the bytes out.`),
      ];
    },
    everyMs: REFRESH_MS,
  }).element;
}
