// The dialog that produces one record, as it is typed or encoded with a schema.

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
  ["schema", "JSON, with a schema"],
];

/** @typedef {"key" | "value"} Part */

/**
 * The encoding of a key or a value, and the fields that choose its schema.
 * @param {string} topic
 * @param {"Key" | "Value"} label
 * @param {[string, string][]} options
 * @returns {{ encoding: HTMLSelectElement, schemaFields: HTMLElement, suggestSchema: () => void, schema: () => SchemaChoice | undefined }}
 */
function encodingFields(topic, label, options) {
  const subject = input({ value: `${topic}-${label.toLowerCase()}` });
  const [version, message] = [integerInput({ placeholder: "Latest" }), input({ placeholder: "The first" })];
  const fields = [field(`${label} subject`, subject), field(`${label} version`, version), field(`${label} message (Protobuf)`, message)];
  const schemaFields = h("div", { class: "toolbar", hidden: true }, fields);
  let isChosen = false;
  const update = () => {
    isChosen = true;
    schemaFields.hidden = encoding.value !== "schema";
  };
  const encoding = select(options, { onchange: update });
  const suggestSchema = () => {
    if (!isChosen) encoding.value = "schema";
    update();
  };
  const schema = () =>
    encoding.value === "schema"
      ? { subject: subject.value.trim(), version: integerOf(version), message: message.value.trim() || undefined }
      : undefined;
  return { encoding, schemaFields, suggestSchema, schema };
}

/**
 * The reasons to think that consumers expect a schema. A subject may have any name, so the newest record counts too.
 * @type {(topic: string, subjects: Promise<Record<Part, boolean>>) => Promise<Record<Part, string | false>>}
 */
async function schemaSigns(topic, subjects) {
  const budget = { limit: 1, max_bytes: 1 << 20, max_seconds: 3 };
  const search = call("search", { topic, direction: "backward", formats: {}, isolation: "read_uncommitted", ...budget });
  // The user may lack the right to read.
  const [registered, newest] = await Promise.allSettled([subjects, search]);
  /** @type {(part: Part) => string | false} */
  const sign = (part) => {
    const excerpt = newest.status === "fulfilled" ? newest.value.records[0]?.[part] : null;
    if (registered.status === "fulfilled" && registered.value[part]) return `The registry has the subject ${topic}-${part}.`;
    if (excerpt?.decoded?.schema_id || excerpt?.problem) return `The ${part} of the newest record begins with a schema id.`;
    return registered.status === "rejected" && `The topic's schemas are unknown: ${registered.reason.message}.`;
  };
  return { key: sign("key"), value: sign("value") };
}

/** @type {(topic: string) => void} */
export function produceRecord(topic) {
  const [key, value, headers] = [input({ placeholder: "No key" }), textarea(6), textarea(2)];
  const parts = {
    key: encodingFields(topic, "Key", ENCODINGS),
    value: encodingFields(topic, "Value", [...ENCODINGS, ["null", "Null (tombstone)"]]),
  };
  parts.value.encoding.addEventListener("change", () => (value.disabled = parts.value.encoding.value === "null"));
  const partition = integerInput({ placeholder: "By key" });
  /** @type {Part[]} */
  const names = ["key", "value"];
  const subjects = call("describe_topic_schemas", { topic });
  const signs = schemaSigns(topic, subjects);
  // A failure becomes one of the signs.
  subjects.then(
    (has) => names.filter((part) => has[part]).map((part) => parts[part].suggestSchema()),
    () => [],
  );

  /** @type {() => Promise<Step | void>} */
  const run = async () => {
    const record = {
      topic,
      partition: integerOf(partition),
      key: key.value ? toBase64(key.value, parts.key.encoding.value) : null,
      value: value.disabled ? null : toBase64(value.value, parts.value.encoding.value),
      headers: parsePairs(headers.value),
      key_schema: parts.key.schema(),
      value_schema: parts.value.schema(),
    };
    const texts = names.filter((part) => record[part] !== null && parts[part].encoding.value === "text");
    const found = texts.length ? await signs : undefined;
    const doubts = [...new Set(texts.flatMap((part) => found?.[part] || []))];
    const risk = doubts.length ? [...doubts, "Consumers that expect a schema fail at plain text, and may stop at this record."] : [];
    if (record.value === null) {
      return {
        title: "Produce a tombstone?",
        body: [
          facts(["Key", h("code", {}, key.value)], ["Partition", record.partition ?? null]),
          warnings(["In a compacted topic, a tombstone deletes all earlier records with its key in its partition.", ...risk]),
        ],
        action: { label: "Produce tombstone", destructive: true, run: () => send(record) },
      };
    }
    if (!risk.length) return send(record);
    return {
      title: "Produce plain text?",
      body: warnings(risk),
      action: { label: "Produce as text", destructive: true, run: () => send(record) },
    };
  };
  const body = [
    field("Key", key),
    field("Value", value),
    field("Headers", headers, "One NAME=VALUE on each line."),
    h(
      "div",
      { class: "toolbar" },
      field("Key encoding", parts.key.encoding),
      field("Value encoding", parts.value.encoding),
      field("Partition", partition),
    ),
    parts.key.schemaFields,
    parts.value.schemaFields,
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
