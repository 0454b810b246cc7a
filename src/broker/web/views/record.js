// Shows records: many as a table, and one in full.

import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { bytesOf, download, hex, hexDump, indentJson, isPartial, isTruncated, lossyText, textOf, unescapeJson } from "../lib/bytes.js";
import { openDialog } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { field, select } from "../lib/fields.js";
import { size, TIME_ZONE, timestamp } from "../lib/format.js";
import { live } from "../lib/live.js";
import { href } from "../lib/route.js";
import { badge, button, facts, note, scrollable, table, warnings } from "../lib/widgets.js";
import { sendAgain } from "./resend.js";

/** A multiple of 4, so that the Base64 stays valid. */
const CELL_CHARACTERS = 400;
/** A browser needs seconds to lay out a longer dump. */
const MAX_HEX_BYTES = 64 << 10;

/** @type {(excerpt: Excerpt | null, maxCharacters?: number) => Child} */
function inline(excerpt, maxCharacters) {
  if (excerpt?.decoded) {
    const { format, text, size } = excerpt.decoded;
    return h("code", {}, badge(format, "good"), unescapeJson(text.slice(0, maxCharacters)), size > (maxCharacters ?? size) && "…");
  }
  if (!excerpt?.size) return badge(excerpt ? "empty" : "null");
  const head = { ...excerpt, base64: excerpt.base64.slice(0, maxCharacters) };
  const text = excerpt.problem ? null : textOf(head);
  const shown = text === null ? [badge("hex", excerpt.problem ? "warn" : undefined), hex(bytesOf(head))] : unescapeJson(text);
  return h("code", { title: excerpt.problem }, shown, isTruncated(head) && "…");
}

/** @type {(records: KafkaRecord[], search: Search, resendDenial: Denial, signal: AbortSignal) => Child} */
export function recordTable(records, search, resendDenial, signal) {
  const element = table("Records", records, [
    ["Partition", (record) => record.partition, "number"],
    [
      "Offset",
      (record) =>
        button(record.offset, () => showRecord(record, search, resendDenial, signal), { class: "link", "aria-label": titleOf(record) }),
      "number",
    ],
    [`Timestamp (${TIME_ZONE})`, (record) => timestamp(record.timestamp)],
    ["Key", (record) => inline(record.key, CELL_CHARACTERS)],
    ["Value", (record) => inline(record.value, CELL_CHARACTERS), "wide"],
    ["Size", (record) => size(record.value?.size ?? null), "number"],
  ]);
  element.classList.add("records");
  // The whole row is a target for the mouse, unless the user selects text.
  element.addEventListener("click", ({ target }) => {
    if (target instanceof Element && !target.closest("button") && getSelection()?.isCollapsed)
      target.closest("tr")?.querySelector("button")?.click();
  });
  const problem = records.flatMap(({ key, value }) => [key, value]).find((one) => one?.problem && !one.decoded)?.problem;
  return [warnings(problem ? [`Some records are shown as hex: ${problem}.`] : []), element];
}

/** @type {(record: KafkaRecord) => string} */
const titleOf = (record) => `Partition ${record.partition}, offset ${record.offset}`;

/**
 * A search for one record has the whole size limit of a response for it.
 * @type {(record: KafkaRecord, search: Search, signal: AbortSignal) => Promise<KafkaRecord>}
 */
async function complete(record, search, signal) {
  if (!isPartial(record)) return record;
  const { partition, offset } = record;
  const ranges = [{ partition, start: offset, end: offset + 1 }];
  const found = await call(
    "search",
    { ...search, from: undefined, filter: undefined, direction: "forward", partition, ranges, limit: 1 },
    signal,
  );
  if (found.records[0]) return found.records[0];
  throw new Error(found.stop === "end" ? "The record has been deleted." : (found.warnings[0] ?? "The record was not read in time."));
}

/** @type {(listed: KafkaRecord, search: Search, resendDenial: Denial, signal: AbortSignal) => void} */
function showRecord(listed, search, resendDenial, signal) {
  const body = live(signal, {
    load: (_, signal) => complete(listed, search, signal),
    render: (record) => [
      facts(
        ["Timestamp", `${timestamp(record.timestamp)} ${TIME_ZONE} (${record.timestamp})`],
        ["Key schema", schemaLink(record.key, `${search.topic}-key`)],
        ["Value schema", schemaLink(record.value, `${search.topic}-value`)],
      ),
      viewer("Key", record.key),
      viewer("Value", record.value),
      record.headers.length > 0 &&
        table("Headers", record.headers, [
          ["Header", ([key]) => inline(key), "name"],
          ["Value", ([, value]) => inline(value), "name"],
        ]),
      record.headers.length < record.header_count &&
        warnings([`Only ${record.headers.length} of ${record.header_count} headers are shown.`]),
      h(
        "div",
        { class: "toolbar" },
        action("Send again", resendDenial, () => sendAgain(record, search)),
        resendDenial && note(`Not possible: ${resendDenial}.`),
      ),
    ],
  });
  openDialog({ title: titleOf(listed), body: body.element });
}

/** @type {(excerpt: Excerpt | null, subject: string) => Child} */
function schemaLink(excerpt, subject) {
  const id = excerpt?.decoded?.schema_id;
  return id ? h("a", { href: href("schema", { id, subject }) }, `Schema ${id}`) : null;
}

/** @type {(label: string, excerpt: Excerpt | null) => Child} */
function viewer(label, excerpt) {
  if (!excerpt || (!excerpt.size && !excerpt.decoded)) return facts([label, inline(excerpt)]);
  const { decoded, problem } = excerpt;
  const [bytes, text, content] = [bytesOf(excerpt), textOf(excerpt), h("div", { class: "stack" })];
  const json = decoded ? (indentJson(decoded.text) ?? decoded.text) : text === null ? null : indentJson(text);
  const format = select([
    ["json", decoded?.format ?? "JSON"],
    ["text", "Text"],
    ["hex", "Hex"],
  ]);
  format.value = decoded ? "json" : problem ? "hex" : json ? "json" : text ? "text" : "hex";
  const draw = () => {
    const part = format.value === "hex" ? bytes.subarray(0, MAX_HEX_BYTES) : bytes;
    const shown = format.value === "json" ? json : format.value === "hex" ? hexDump(part) : lossyText(part);
    const isDecoded = decoded && format.value === "json";
    fill(
      content,
      shown === null ? note("The bytes are not valid JSON.") : scrollable(label, h("pre", { class: format.value }, shown)),
      !isDecoded && part.length < excerpt.size && warnings([`Only the first ${size(part.length)} of ${size(excerpt.size)} are shown.`]),
      isDecoded && decoded.is_truncated && warnings([`Only the beginning of ${size(decoded.size)} is shown.`]),
    );
  };
  format.addEventListener("change", draw);
  draw();
  const save = !isTruncated(excerpt) && button(`Download ${size(excerpt.size)}`, () => download(`${label.toLowerCase()}.bin`, [bytes]));
  const reason = problem && warnings([`${decoded ? "Incomplete" : "Not decoded"}: ${problem}.`]);
  return [h("div", { class: "toolbar" }, field(`${label} as`, format), save), reason, content];
}
