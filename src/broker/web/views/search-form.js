// The form of the record browser, and its state in the address.

import { h } from "../lib/dom.js";
import { field, form, input, integerInput, integerOf, seekFields, select } from "../lib/fields.js";
import { size } from "../lib/format.js";
import { remember } from "../lib/route.js";

const PAGE_RECORDS = 50;

/** @type {[string, string][]} */
const FORMATS = [
  ["", "Automatic"],
  ["raw", "Text or hex"],
  ["integer", "Integer"],
  ["float", "Float"],
  ["uuid", "UUID"],
];

/**
 * Milliseconds, or ISO 8601. A time without a zone is UTC, so that a link means the same everywhere.
 * @type {(text: string) => number}
 */
function parseLinkTime(text) {
  if (/^\d{12,14}$/.test(text)) return Number(text);
  // An unescaped + arrives as a space.
  const [, date, time = "00:00", zone = "Z"] =
    /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[-+ ]\d\d:?\d\d)?)?$/.exec(text) ?? [];
  // Chromium reads 30 February as a day of March.
  const exists = date && date >= "1970" && new Date(date).toJSON()?.startsWith(date);
  return exists ? Date.parse(`${date}T${time}${zone.replace(" ", "+")}`) : NaN;
}

/**
 * The controls with a name are kept in the address. The filter is not, because it may be personal data.
 * @type {(topic: string, parameters: URLSearchParams, submit: () => void, ...buttons: Child[]) => { element: HTMLFormElement, read: () => Search, linkError: string | null }}
 */
export function searchForm(topic, parameters, submit, ...buttons) {
  const [from, partition] = [seekFields("Start at"), integerInput({ name: "partition", placeholder: "All" })];
  const [pattern, regex] = [input({ type: "search" }), input({ type: "checkbox" })];
  const path = input({ placeholder: "Any, or a.b", size: 16 });
  const comparison = select([
    ["contains", "contains"],
    ["equals", "equals"],
    ["differs", "differs from"],
    ["less", "is less than"],
    ["greater", "is greater than"],
  ]);
  const place = select([
    ["", "Key, value and headers"],
    ["key", "Key"],
    ["value", "Value"],
    ["headers", "Headers"],
  ]);
  const [keyFormat, valueFormat] = [select(FORMATS, { name: "key" }), select(FORMATS, { name: "value" })];
  const isolation = select([
    ["read_committed", "read_committed"],
    ["read_uncommitted", "read_uncommitted"],
  ]);
  const mebibytes = select([1, 16, 64, 256, 1024].map((amount) => [amount, size(amount * 2 ** 20)]));
  const seconds = select([1, 10, 30, 60].map((amount) => [amount, `${amount} s`]));
  [mebibytes.value, seconds.value] = ["64", "10"];
  const options = [
    field("Search in", place),
    field("Key format", keyFormat),
    field("Value format", valueFormat),
    field("Isolation", isolation),
    field("Byte budget", mebibytes),
    field("Time budget", seconds),
    field("Regular expression", regex),
  ];
  const filter = [field("Field", path), field("Comparison", comparison), field("Filter", pattern)];
  const element = form(
    { class: "stack" },
    submit,
    h("div", { class: "toolbar" }, from.fields, field("Partition", partition), filter, buttons),
    h(
      "details",
      { open: parameters.has("key") || parameters.has("value") },
      h("summary", {}, "Options and budget"),
      h("div", { class: "toolbar" }, options),
    ),
  );

  const named = [from.kind, keyFormat, valueFormat, ...element.querySelectorAll("input")].filter(({ name }) => name && name !== "time");
  from.kind.value = ["offset", "time"].find((name) => parameters.has(name)) ?? from.kind.value;
  for (const control of named) control.value = parameters.get(control.name) ?? control.value;
  from.update();
  const linkedTime = parameters.get("time");
  const linkedMs = parseLinkTime(linkedTime ?? "");
  if (!Number.isNaN(linkedMs)) from.setTime(linkedMs);
  const hasWrongTime = linkedTime !== null && Number.isNaN(linkedMs);
  const wrongNumber = ["offset", "partition"].find((name) => !/^\d{0,15}$/.test(parameters.get(name) ?? ""));
  const numberError = wrongNumber ? `The link's ${wrongNumber} is not a whole number.` : null;
  element.addEventListener("submit", () => {
    const seek = from.read();
    const time = typeof seek === "object" && "time" in seek ? new Date(seek.time).toISOString() : "";
    remember({ ...Object.fromEntries(named.map(({ name, value, disabled }) => [name, disabled ? "" : value])), time });
  });

  /** @type {() => Search["filter"]} */
  const readFilter = () => ({
    pattern: pattern.value,
    regex: regex.checked,
    field: place.value || undefined,
    path: path.value.trim() || undefined,
    comparison: comparison.value,
  });
  return {
    element,
    linkError: hasWrongTime ? `The link's time ${linkedTime} is not a time such as 2026-01-01T12:00Z.` : numberError,
    read: () => ({
      topic,
      partition: integerOf(partition),
      direction: from.read() === "latest" ? "backward" : "forward",
      from: from.read(),
      filter: pattern.value || path.value.trim() ? readFilter() : undefined,
      formats: { key: keyFormat.value || undefined, value: valueFormat.value || undefined, dates: "text" },
      isolation: isolation.value,
      limit: PAGE_RECORDS,
      max_bytes: Number(mebibytes.value) * 2 ** 20,
      max_seconds: Number(seconds.value),
    }),
  };
}
