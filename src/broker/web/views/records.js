// The record browser: a search that can be continued, and the live tail.

import { call } from "../lib/api.js";
import { fill, h, refill } from "../lib/dom.js";
import { counted, duration, size, sum } from "../lib/format.js";
import { button, empty, failure, warnings } from "../lib/widgets.js";
import { chooseExport } from "./export.js";
import { recordTable } from "./record.js";
import { searchForm } from "./search-form.js";

const MAX_ROWS = 500;
const TAIL_INTERVAL_MS = 1000;
const STOPS = {
  end: "The search is complete.",
  limit: "More offsets are left.",
  bytes: "The byte budget is used up, and offsets are left.",
  time: "The time budget is used up, and offsets are left.",
  undecoded: "No offsets are left, but some records were not decoded or compared.",
  error: "Some partitions could not be read.",
};

/** @type {(found: SearchResult) => string} */
function remarks({ unstable_offsets, deleted_offsets, throttled }) {
  const hidden = unstable_offsets ? ` Open transactions hide ${counted(unstable_offsets, "offset")} from read_committed.` : "";
  const deleted = deleted_offsets ? ` The search skipped ${counted(deleted_offsets, "offset")}, deleted meanwhile.` : "";
  return hidden + deleted + (throttled ? " A quota slows the search." : "");
}

/** @type {(undecoded: string | null) => string[]} */
const undecodedWarning = (undecoded) =>
  undecoded ? [`The filter could not read some records, so matches may be missing: ${undecoded}.`] : [];

/**
 * The earlier responses of a continued search. `missed` has the warnings about partitions that the search has left out from its beginning.
 * @typedef {{ records: KafkaRecord[], missed: string[], undecoded: string | null, hasSeenPath: boolean }} Earlier
 */

/** @type {(topic: string, parameters: URLSearchParams, signal: AbortSignal) => Child} */
export function recordsPanel(topic, parameters, signal) {
  const [status, problems, results] = [h("p", { class: "muted", role: "status" }), h("div"), h("div", { class: "stack" })];
  const tailButton = button("Live tail", toggleTail, { "aria-pressed": "false" });
  const exported = h("div");
  const exportButton = button("Export", () => query.element.reportValidity() && chooseExport(query.read(), exported, signal));
  const query = searchForm(topic, parameters, startSearch, h("button", { class: "primary" }, "Search"), tailButton, exportButton);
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
    search(query.read(), { records: [], missed: [], undecoded: null, hasSeenPath: false });
  }

  /** @type {(request: Search, earlier: Earlier) => Promise<void>} */
  async function search(request, earlier) {
    const current = restart("Searching…");
    try {
      const found = await call("search", request, current);
      const records = [...earlier.records, ...found.records].slice(-MAX_ROWS);
      const next = { ...request, topic_id: found.topic_id, from: undefined, ranges: found.ranges };
      const { missed } = earlier;
      const undecoded = earlier.undecoded ?? found.undecoded;
      const hasSeenPath = earlier.hasSeenPath || !found.missed_path;
      const stop = found.stop !== "end" ? found.stop : missed.length ? "error" : undecoded ? "undecoded" : "end";
      const outcome = STOPS[stop] + remarks(found) + (hasSeenPath ? "" : ` No searched record has the field ${request.filter?.path}.`);
      const effort = `Searched ${counted(found.scanned_records, request.ranges ? "more record" : "record")} (${size(found.scanned_bytes)}) in ${duration(found.elapsed_ms)}.`;
      fill(status, `Showing ${records.length === MAX_ROWS ? "the last " : ""}${counted(records.length, "record")}. ${effort} ${outcome}`);
      fill(problems, warnings([...new Set([...missed, ...found.warnings, ...undecodedWarning(undecoded)])]));
      const more = button("Continue", () =>
        search(next, { records, missed: request.ranges ? missed : found.warnings, undecoded, hasSeenPath }),
      );
      refill(results, [
        records.length
          ? recordTable(records, next, found.resend_denial, signal)
          : empty(request.filter ? "No matching records" : "No records", outcome),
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
    /** @type {string | null} */
    let undecoded = null;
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
        undecoded ??= found.undecoded;
        fill(problems, warnings([...found.warnings, ...undecodedWarning(undecoded)]));
        if (found.records.length) refill(results, recordTable(records, request, found.resend_denial, signal));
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

  if (query.linkError) fill(problems, failure(query.linkError));
  else if (query.element.checkValidity()) startSearch();
  return [query.element, exported, status, problems, results];
}
