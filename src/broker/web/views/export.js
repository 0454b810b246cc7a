// Saves all matches of a search as JSON Lines or CSV. The browser continues the search, and builds the file.

import { call } from "../lib/api.js";
import { download, isJson, isPartial, textOf, unescapeJson } from "../lib/bytes.js";
import { openDialog } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { field, select } from "../lib/fields.js";
import { count, counted, size, sum } from "../lib/format.js";
import { button, note } from "../lib/widgets.js";

/** The broker's limits for one response, and its charge for a header. */
const MAX_PAGE_RECORDS = 500;
const PAGE_BYTES = 4 << 20;
const HEADER_OVERHEAD_BYTES = 256;
const MAX_FILE_BYTES = 256 << 20;
const COLUMNS = "topic,partition,offset,timestamp,key,value,headers,key_format,value_format,truncated,escaped";

/**
 * `text` is JSON, unless the format is `text` or `base64`.
 * @typedef {{ format: string, text: string }} Content
 */

/** @type {(excerpt: Excerpt | null) => Content} */
function contentOf(excerpt) {
  if (!excerpt) return { format: "null", text: "null" };
  /** @type {(json: string) => string} */
  const oneLine = (json) => unescapeJson(json.replace(/[\r\n]\s*/g, ""));
  const { decoded, problem } = excerpt;
  if (decoded && !decoded.is_truncated && !problem) return { format: decoded.format, text: oneLine(decoded.text) };
  const text = decoded || problem ? null : textOf(excerpt);
  if (text === null) return { format: "base64", text: excerpt.base64 };
  return /^\s*[[{]/.test(text) && isJson(text) ? { format: "json", text: oneLine(text) } : { format: "text", text };
}

/** @type {(content: Content) => string} */
const jsonOf = ({ format, text }) => (format === "text" || format === "base64" ? JSON.stringify(text) : text);

/** @type {(record: KafkaRecord) => string} */
function headersOf({ headers }) {
  const list = headers.map(([key, value]) => {
    const text = value && textOf(value);
    return { key: textOf(key) ?? key.base64, ...(value && text === null ? { base64: value.base64 } : { value: text }) };
  });
  return JSON.stringify(list);
}

/**
 * Nothing is parsed, so large numbers keep their digits.
 * @type {(topic: string, record: KafkaRecord) => string}
 */
function jsonLine(topic, record) {
  const [key, value] = [contentOf(record.key), contentOf(record.value)];
  const { partition, offset, timestamp } = record;
  const facts = { topic, partition, offset, timestamp, key_format: key.format, value_format: value.format, truncated: isPartial(record) };
  return `${JSON.stringify(facts).slice(0, -1)},"key":${jsonOf(key)},"value":${jsonOf(value)},"headers":${headersOf(record)}}\n`;
}

/**
 * An apostrophe precedes all that a spreadsheet could take for a formula. A spreadsheet that expects
 * semicolons or tabs ignores these quotes, so a cell can also begin behind them, or on a new line.
 * @type {(text: string) => string}
 */
function inert(text) {
  const isNumber = /^-?\d+(\.\d+)?$/.test(text);
  return isNumber ? text : text.replace(/(^|[;\t\r\n])(?=(?:[^\S\t\r\n]|")*[-=+@＝＋－＠])/g, "$1'");
}

/** @type {(topic: string, record: KafkaRecord) => string} */
function csvLine(topic, record) {
  const [key, value] = [contentOf(record.key), contentOf(record.value)];
  /** @type {(content: Content) => string} */
  const plain = ({ format, text }) => (format === "null" ? "" : format !== "text" && text.startsWith('"') ? JSON.parse(text) : text);
  const time = new Date(record.timestamp).toJSON() ?? record.timestamp;
  const cells = [topic, record.partition, record.offset, time, plain(key), plain(value), headersOf(record), key.format, value.format];
  const texts = [...cells, isPartial(record)].map(String);
  const shown = texts.map(inert);
  const escaped = COLUMNS.split(",").filter((_, index) => shown[index] !== texts[index]);
  return `${[...shown, escaped.join(" ")].map((cell) => `"${cell.replaceAll('"', '""')}"`).join(",")}\r\n`;
}

/**
 * The number of such records that a response has whole. The key and the headers each get a quarter of a record's share.
 * @type {(records: KafkaRecord[]) => number}
 */
function fittingLimit(records) {
  /** @type {(excerpt: Excerpt | null) => number} */
  const bytes = (excerpt) => Math.max(excerpt?.size ?? 0, excerpt?.decoded?.size ?? 0);
  const needs = records.map(({ key, value, headers, header_count }) =>
    Math.max(4 * bytes(key), 2 * bytes(value), 4 * (sum(headers.flat().map(bytes)) + header_count * HEADER_OVERHEAD_BYTES)),
  );
  return Math.max(1, Math.min(MAX_PAGE_RECORDS, Math.floor(PAGE_BYTES / Math.max(1, ...needs))));
}

/**
 * Passes pages of whole records to `take`, which returns a reason to stop. Returns the reasons why matches or bytes may be missing.
 * @type {(search: Search, signal: AbortSignal, take: (records: KafkaRecord[], searched: number) => string | null) => Promise<string[]>}
 */
async function readAll(search, signal, take) {
  /** @type {Set<string>} */
  const gaps = new Set();
  // The filter must match the same records as in the list, which shows dates as text.
  const filter = search.filter && { ...search.filter, dates: search.formats.dates };
  /** @type {Search} */
  let request = { ...search, filter, formats: { ...search.formats, dates: "numbers" }, limit: MAX_PAGE_RECORDS };
  try {
    for (;;) {
      const found = await call("search", request, signal);
      const limit = fittingLimit(found.records);
      if (found.records.some(isPartial)) {
        if (request.limit > 1) {
          request = { ...request, limit: Math.min(limit, request.limit >> 1) };
          continue;
        }
        gaps.add(`Records above ${size(PAGE_BYTES)} are truncated, and marked.`);
      }
      if (found.undecoded) gaps.add(`The filter could not read some records: ${found.undecoded}.`);
      if (found.unstable_offsets) gaps.add("Open transactions hide records from read_committed.");
      if (found.deleted_offsets) gaps.add("Records were deleted before the export reached them.");
      const stop = take(found.records, found.scanned_records);
      if (found.warnings.length) return [...gaps, ...found.warnings];
      if (stop) return [...gaps, stop];
      if (!found.ranges.length) return [...gaps];
      request = { ...request, limit, topic_id: found.topic_id, from: undefined, ranges: found.ranges };
    }
  } catch (error) {
    return [...gaps, signal.aborted ? "You have stopped the export." : error instanceof Error ? error.message : String(error)];
  }
}

/** @type {(search: Search, format: string, maxRecords: number, outcome: HTMLElement, signal: AbortSignal) => Promise<void>} */
async function exportSearch(search, format, maxRecords, outcome, signal) {
  const [stopping, progress] = [new AbortController(), note("Exporting…")];
  const stop = button("Stop and save", () => stopping.abort());
  fill(outcome, h("div", { class: "toolbar" }, progress, stop));
  // Excel reads UTF-8 only behind a byte order mark.
  const parts = [new Blob([format === "csv" ? `\uFEFF${COLUMNS}\r\n` : ""])];
  let [saved, searched, bytes] = [0, 0, 0];
  const gaps = await readAll(search, AbortSignal.any([signal, stopping.signal]), (records, scanned) => {
    const taken = records.slice(0, maxRecords - saved);
    const part = new Blob(taken.map((record) => (format === "csv" ? csvLine : jsonLine)(search.topic, record)));
    parts.push(part);
    [saved, searched, bytes] = [saved + taken.length, searched + scanned, bytes + part.size];
    fill(progress, `Exporting: ${counted(saved, "record")} of ${count(searched)} searched.`);
    if (taken.length < records.length) return `More than ${count(maxRecords)} records match.`;
    return bytes > MAX_FILE_BYTES ? `The file has reached ${size(MAX_FILE_BYTES)}.` : null;
  });
  if (signal.aborted) return;
  const name = `${search.topic}${gaps.length ? "-partial" : ""}.${format}`;
  if (saved) download(name, parts);
  const summary = saved ? `Exported ${counted(saved, "record")} to ${name}.` : "No records were exported.";
  const lines = [summary, ...gaps].map((line) => h("p", {}, line));
  fill(outcome, h("div", { class: `notice ${gaps.length ? "warn" : "good"}`, role: "alert" }, lines));
}

/**
 * `outcome` shows the progress and the result.
 * @type {(search: Search, outcome: HTMLElement, signal: AbortSignal) => void}
 */
export function chooseExport(search, outcome, signal) {
  const format = select([
    ["jsonl", "JSON Lines"],
    ["csv", "CSV"],
  ]);
  const most = select([1000, 10_000, 100_000, 1_000_000].map((amount) => [amount, counted(amount, "record")]));
  most.value = "100000";
  const run = async () => {
    if (outcome.querySelector("button")) throw new Error("Another export is running.");
    exportSearch(search, format.value, Number(most.value), outcome, signal);
  };
  const body = [
    note("The search runs from its start to its end, whatever its budget. Stay on this page until the file is saved."),
    h("div", { class: "toolbar" }, field("Format", format), field("At most", most)),
    note(
      "In CSV, an apostrophe precedes text that a spreadsheet would take for a formula, and the column “escaped” names the changed cells. " +
        "JSON Lines changes no value.",
    ),
  ];
  openDialog({ title: `Export from ${search.topic}`, body, action: { label: "Export", run } });
}
