// The dialog that sends a stored record again. For a dead letter, it suggests the topic in which the record has failed.

import { call } from "../lib/api.js";
import { bytesOf, textOf } from "../lib/bytes.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input, integerInput, integerOf, select } from "../lib/fields.js";
import { announce, note, warnings } from "../lib/widgets.js";

const SHARE_HEADERS = "__dlq.errors.";
/** The prefixes of share groups, Kafka Connect, Kafka Streams and Spring. */
const ORIGIN_HEADERS = [SHARE_HEADERS, "__connect.errors.", "__streams.errors.", "kafka_dlt-original-"];

/** @typedef {{ topic: string, partition?: number, offset?: number, isShared: boolean }} Origin */

/**
 * Spring writes numbers in binary, and the others as text.
 * @type {(excerpt: Excerpt | null | undefined) => number | undefined}
 */
function numberOf(excerpt) {
  if (!excerpt) return undefined;
  const text = textOf(excerpt);
  if (text !== null) return /^\d{1,15}$/.test(text) ? Number(text) : undefined;
  return excerpt.size <= 8 ? bytesOf(excerpt).reduce((number, byte) => number * 256 + byte, 0) : undefined;
}

/** @type {(record: KafkaRecord) => Origin | undefined} */
function originOf({ headers }) {
  const origins = ORIGIN_HEADERS.flatMap((prefix) => {
    /** @type {(name: string) => Excerpt | null | undefined} */
    const header = (name) => headers.findLast(([key]) => textOf(key) === prefix + name)?.[1];
    const named = header("topic");
    const topic = named && textOf(named);
    const [partition, offset] = [numberOf(header("partition")), numberOf(header("offset"))];
    return topic ? [{ topic, partition, offset, isShared: prefix === SHARE_HEADERS }] : [];
  });
  return origins[0];
}

/** @type {(record: KafkaRecord, search: Search) => void} */
export function sendAgain(record, { topic, topic_id }) {
  const origin = originOf(record);
  const own = { topic, topic_id, partition: record.partition, offset: record.offset };
  // A share group's dead letter lacks the record's headers, and may lack its key and value.
  const original =
    origin?.isShared && origin.partition !== undefined && origin.offset !== undefined
      ? { topic: origin.topic, partition: origin.partition, offset: origin.offset, named_by: own }
      : undefined;
  const source = select([["copy", "This record"]]);
  if (original) {
    source.prepend(h("option", { value: "original" }, `The original: ${original.topic}-${original.partition}, offset ${original.offset}`));
    source.value = "original";
  }
  const suggested = origin ?? own;
  const to = input({ required: true, value: suggested.topic });
  const partition = integerInput({ placeholder: "By key", value: suggested.partition });
  // A partition of one topic means nothing in another.
  to.addEventListener("input", () => (partition.value = to.value.trim() === suggested.topic ? String(suggested.partition ?? "") : ""));
  const withoutErrors = input({ type: "checkbox", checked: origin !== undefined });
  const run = async () => {
    const destination = { to: to.value.trim(), to_partition: integerOf(partition), without_error_headers: withoutErrors.checked };
    const sent = await call("send_again", { ...(original && source.value === "original" ? original : own), ...destination });
    announce(`Sent to ${destination.to} as offset ${sent.offset} of partition ${sent.partition}.`);
  };
  const isTombstone = record.value === null && !original;
  const body = [
    note("The key, the value and the headers are copied byte for byte, with a new timestamp."),
    original && field("Record", source),
    h("div", { class: "toolbar" }, field("To topic", to), field("To partition", partition)),
    origin && field("Without the error headers", withoutErrors),
    warnings([
      "Every group of that topic consumes the record, and in a compacted topic it replaces the newer records with its key.",
      ...(isTombstone ? ["The record is a tombstone, so compaction deletes its key."] : []),
    ]),
  ];
  document.querySelector("dialog")?.close();
  openDialog({ title: `Send offset ${record.offset} again`, body, action: { label: "Send", destructive: isTombstone, run } });
}
