// Bars and line charts. Positions are percentages, so a chart fits any width without scaling its text.

import { h, svg } from "./dom.js";
import { count, dateTime } from "./format.js";

/** @typedef {{ time: number, value: number | null }} Sample */
/** @typedef {{ name: string, format: (value: number | null) => string }} Quantity */

/** @type {Quantity} */
const LAG = { name: "Lag", format: count };

/** @type {(start: number, end: number) => (value: number) => string} */
export const scale = (start, end) => (value) => `${100 * Math.min(1, Math.max(0, (value - start) / (end - start || 1)))}%`;

/**
 * Each entry is a class and its meaning.
 * @type {(...entries: [string, string][]) => HTMLElement}
 */
export const legend = (...entries) =>
  h(
    "ul",
    { class: "legend" },
    entries.map(([kind, label]) => h("li", {}, h("i", { class: kind }), label)),
  );

/**
 * Illustrates numbers that stand beside it. Each part is a class and an amount.
 * @type {(largest: number, ...parts: [string, number][]) => SVGElement}
 */
export function meter(largest, ...parts) {
  const at = scale(0, largest);
  let end = 0;
  const rectangles = parts.map(([kind, amount]) =>
    svg("rect", { class: kind, x: at((end += amount) - amount), width: at(amount), height: "100%" }),
  );
  return svg("svg", { class: "meter", "aria-hidden": "true" }, rectangles);
}

/** @type {(samples: Sample[]) => number} */
const peak = (samples) => Math.max(1, ...samples.map((sample) => sample.value ?? 0));

/**
 * An unknown value leaves a gap.
 * @type {(samples: Sample[], quantity?: Quantity) => SVGElement}
 */
export function sparkline(samples, { name, format } = LAG) {
  const [x, y] = [scale(samples[0]?.time ?? 0, samples.at(-1)?.time ?? 0), scale(peak(samples), 0)];
  const lines = samples.map(({ time, value }, index) => {
    const before = samples[index - 1];
    const from = before && before.value !== null ? before : { time, value };
    return (
      value !== null &&
      svg(
        "line",
        { x1: x(from.time), y1: y(from.value ?? value), x2: x(time), y2: y(value) },
        svg("title", {}, `${dateTime(time)}: ${format(value)}`),
      )
    );
  });
  const known = samples.filter((sample) => sample.value !== null);
  const label = `${name} from ${format(known[0]?.value ?? null)} to ${format(known.at(-1)?.value ?? null)}`;
  return svg("svg", { class: "sparkline", role: "img", "aria-label": label }, lines);
}

/** @type {(...labels: Child[]) => HTMLElement} */
export const axis = (...labels) =>
  h(
    "div",
    { class: "axis" },
    labels.map((label) => h("span", {}, label)),
  );

/** @type {(samples: Sample[], quantity?: Quantity) => HTMLElement} */
export function lineChart(samples, quantity = LAG) {
  const times = [samples[0], samples.at(-1)].map((sample) => sample && dateTime(sample.time));
  return h("div", { class: "card chart" }, axis(quantity.format(peak(samples)), "0"), sparkline(samples, quantity), axis(...times));
}
