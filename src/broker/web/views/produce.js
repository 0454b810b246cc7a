// The dialog that produces one record.

/** @import { Step } from "../lib/dialog.js" */
import { call } from "../lib/api.js";
import { toBase64 } from "../lib/bytes.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input, integerInput, integerOf, parsePairs, select, textarea } from "../lib/fields.js";
import { navigate } from "../lib/route.js";
import { announce, facts, note, warnings } from "../lib/widgets.js";

/** @type {[string, string][]} */
const ENCODINGS = [
  ["text", "Text"],
  ["hex", "Hex"],
];

/** @type {(topic: string) => void} */
export function produceRecord(topic) {
  const [key, value, headers] = [input({ placeholder: "No key" }), textarea(6), textarea(2)];
  const [keyEncoding, valueEncoding] = [select(ENCODINGS), select([...ENCODINGS, ["null", "Null (tombstone)"]])];
  valueEncoding.addEventListener("change", () => (value.disabled = valueEncoding.value === "null"));
  const partition = integerInput({ placeholder: "By key" });

  /** @type {() => Promise<Step | void>} */
  const run = async () => {
    const record = {
      topic,
      partition: integerOf(partition),
      key: key.value ? toBase64(key.value, keyEncoding.value) : null,
      value: value.disabled ? null : toBase64(value.value, valueEncoding.value),
      headers: parsePairs(headers.value),
    };
    if (record.value !== null) return send(record);
    return {
      title: "Produce a tombstone?",
      body: [
        facts(["Key", h("code", {}, key.value)], ["Partition", record.partition ?? null]),
        warnings(["In a compacted topic, a tombstone deletes all earlier records with its key in its partition."]),
      ],
      action: { label: "Produce tombstone", destructive: true, run: () => send(record) },
    };
  };
  const body = [
    field("Key", key),
    field("Value", value),
    field("Headers", headers, "One NAME=VALUE on each line."),
    h(
      "div",
      { class: "toolbar" },
      field("Key encoding", keyEncoding),
      field("Value encoding", valueEncoding),
      field("Partition", partition),
    ),
    note("Without a partition, the key is hashed as in Java (murmur2). For keys from librdkafka, and for a tombstone, give the partition."),
  ];
  openDialog({ title: `Produce to ${topic}`, body, action: { label: "Produce", run } });
}

/** @type {(record: NewRecord) => Promise<void>} */
async function send(record) {
  const { partition, offset } = await call("produce", record);
  announce(`Produced offset ${offset} of partition ${partition}.`);
  navigate("topic", { name: record.topic, tab: "records" });
}
