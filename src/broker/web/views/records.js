// The record browser: a search that can be continued, and the live tail.

import { call } from "../lib/api.js";
import { fill, h, refill } from "../lib/dom.js";
import { field, form, input, integerInput, integerOf, seekFields, select } from "../lib/fields.js";
import { counted, duration, size, sum } from "../lib/format.js";
import { remember } from "../lib/route.js";
import { button, empty, failure, warnings } from "../lib/widgets.js";
import { recordTable } from "./record.js";

const PAGE_RECORDS = 50;
const MAX_ROWS = 500;
const TAIL_INTERVAL_MS = 1000;
const STOPS = {
  end: "The search is complete.",
  limit: "More offsets are left.",
  bytes: "The byte budget is used up, and offsets are left.",
  time: "The time budget is used up, and offsets are left.",
  error: "Some partitions could not be read.",
};

/** @type {(found: SearchResult) => string} */
function remarks({ unstable_offsets, throttled }) {
  const hidden = unstable_offsets ? ` Open transactions hide ${counted(unstable_offsets, "offset")} from read_committed.` : "";
  return hidden + (throttled ? " A quota slows the search." : "");
}

/**
 * The controls with a name are kept in the address. The filter is not, because it may be personal data.
 * @type {(topic: string, parameters: URLSearchParams, submit: () => void, ...buttons: Child[]) => { element: HTMLFormElement, read: () => Search }}
 */
function searchForm(topic, parameters, submit, ...buttons) {
  const [from, partition] = [seekFields("Start at"), integerInput({ name: "partition", placeholder: "All" })];
  const [pattern, regex] = [input({ type: "search" }), input({ type: "checkbox" })];
  const place = select([
    ["", "Key, value and headers"],
    ["key", "Key"],
    ["value", "Value"],
    ["headers", "Headers"],
  ]);
  const isolation = select([
    ["read_committed", "read_committed"],
    ["read_uncommitted", "read_uncommitted"],
  ]);
  const mebibytes = select([1, 16, 64, 256, 1024].map((amount) => [amount, size(amount * 2 ** 20)]));
  const seconds = select([1, 10, 30, 60].map((amount) => [amount, `${amount} s`]));
  [mebibytes.value, seconds.value] = ["64", "10"];
  const options = [
    field("Search in", place),
    field("Isolation", isolation),
    field("Byte budget", mebibytes),
    field("Time budget", seconds),
    field("Regular expression", regex),
  ];
  const element = form(
    { class: "stack" },
    submit,
    h("div", { class: "toolbar" }, from.fields, field("Partition", partition), field("Filter", pattern), buttons),
    h("details", {}, h("summary", {}, "Options and budget"), h("div", { class: "toolbar" }, options)),
  );
  const named = [from.kind, ...element.querySelectorAll("input")].filter((control) => control.name);
  for (const control of named) control.value = parameters.get(control.name) ?? control.value;
  from.update();
  element.addEventListener("submit", () =>
    remember(Object.fromEntries(named.map(({ name, value, disabled }) => [name, disabled ? "" : value]))),
  );
  return {
    element,
    read: () => ({
      topic,
      partition: integerOf(partition),
      direction: from.read() === "latest" ? "backward" : "forward",
      from: from.read(),
      filter: pattern.value ? { pattern: pattern.value, regex: regex.checked, field: place.value || undefined } : undefined,
      isolation: isolation.value,
      limit: PAGE_RECORDS,
      max_bytes: Number(mebibytes.value) * 2 ** 20,
      max_seconds: Number(seconds.value),
    }),
  };
}

/** @type {(topic: string, parameters: URLSearchParams, signal: AbortSignal) => Child} */
export function recordsPanel(topic, parameters, signal) {
  const [status, problems, results] = [h("p", { class: "muted", role: "status" }), h("div"), h("div", { class: "stack" })];
  const tailButton = button("Live tail", toggleTail, { "aria-pressed": "false" });
  const query = searchForm(topic, parameters, startSearch, h("button", { class: "primary" }, "Search"), tailButton);
  let running = new AbortController();

  /**
   * Ends the search or tail that is running.
   * @type {(text: string) => AbortSignal}
   */
  function restart(text) {
    running.abort();
    running = new AbortController();
    tailButton.ariaPressed = "false";
    fill(status, text);
    fill(problems);
    return AbortSignal.any([signal, running.signal]);
  }

  /** @type {() => void} */
  function startSearch() {
    fill(results);
    search(query.read(), [], []);
  }

  /**
   * `missed` has the warnings about partitions that the search has left out from its beginning.
   * @type {(request: Search, earlier: KafkaRecord[], missed: string[]) => Promise<void>}
   */
  async function search(request, earlier, missed) {
    const current = restart("Searching…");
    try {
      const found = await call("search", request, current);
      const records = [...earlier, ...found.records].slice(-MAX_ROWS);
      const next = { ...request, topic_id: found.topic_id, from: undefined, ranges: found.ranges };
      const outcome = STOPS[found.stop === "end" && missed.length ? "error" : found.stop] + remarks(found);
      const effort = `Searched ${counted(found.scanned_records, request.ranges ? "more record" : "record")} (${size(found.scanned_bytes)}) in ${duration(found.elapsed_ms)}.`;
      fill(status, `Showing ${records.length === MAX_ROWS ? "the last " : ""}${counted(records.length, "record")}. ${effort} ${outcome}`);
      fill(problems, warnings([...new Set([...missed, ...found.warnings])]));
      const more = button("Continue", () => search(next, records, request.ranges ? missed : found.warnings));
      refill(results, [
        records.length ? recordTable(records, next, signal) : empty(request.filter ? "No matching records" : "No records", outcome),
        found.ranges.length > 0 && h("div", {}, more),
      ]);
    } catch (error) {
      if (current.aborted) return;
      fill(status);
      fill(problems, failure(error));
    }
  }

  /** @type {() => void} */
  function toggleTail() {
    if (tailButton.ariaPressed === "true") restart("The live tail is stopped.");
    else if (query.element.reportValidity()) tail({ ...query.read(), direction: "backward", from: undefined, limit: MAX_ROWS });
  }

  /**
   * Each poll reads back from the end of the log to the end that the last poll saw. So the tail of a
   * fast topic skips offsets, and says so, instead of falling behind.
   * @type {(request: Search) => Promise<void>}
   */
  async function tail(request) {
    const current = restart("Starting the live tail…");
    tailButton.ariaPressed = "true";
    fill(results);
    /** @type {Map<number, number>} */
    const ends = new Map();
    /** @type {KafkaRecord[]} */
    let records = [];
    let skipped = 0;
    while (!current.aborted) {
      try {
        const ranges = [...ends].map(([partition, start]) => ({ partition, start, end: Number.MAX_SAFE_INTEGER }));
        const found = await call("search", { ...request, ranges }, current);
        request.topic_id = found.topic_id;
        for (const { partition, end } of found.logs) ends.set(partition, end);
        // A range without an end belongs to a partition without a leader, which keeps its place.
        skipped += sum(found.ranges.map(({ start, end }) => (end < Number.MAX_SAFE_INTEGER ? end - start : 0)));
        records = [...found.records, ...records].slice(0, MAX_ROWS);
        const gaps = skipped ? ` Skipped ${counted(skipped, "offset")} to keep up.` : "";
        const text = `Live: showing the newest ${counted(records.length, "record")}.${gaps}${remarks(found)}`;
        if (status.textContent !== text) fill(status, text);
        fill(problems, warnings(found.warnings));
        if (found.records.length) refill(results, recordTable(records, request, signal));
        else if (!records.length) fill(results, empty("Waiting for records", "New records appear at the top."));
      } catch (error) {
        if (current.aborted) return;
        fill(status, "The live tail is interrupted, and retries.");
        fill(problems, failure(error));
      }
      do await new Promise((resolve) => setTimeout(resolve, TAIL_INTERVAL_MS));
      while (document.hidden && !current.aborted);
    }
  }

  if (query.element.checkValidity()) startSearch();
  return [query.element, status, problems, results];
}
