// The dialogs that add partitions to a topic and delete its oldest records. Neither can be undone, so both show their effect first.

/** @import { Step } from "../lib/dialog.js" */
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input, integerInput, integerOf, seekFields } from "../lib/fields.js";
import { count, counted, sum } from "../lib/format.js";
import { navigate } from "../lib/route.js";
import { announce, note, table, warnings } from "../lib/widgets.js";

const LISTED_PARTITIONS = 50;
const LISTED_GROUPS = 10;

/** @type {(topic: Topic) => void} */
export function addPartitions({ name, id, partitions: before }) {
  const total = integerInput({ required: true });
  /** @type {() => Promise<Step>} */
  const review = async () => {
    const partitions = integerOf(total) ?? 0;
    if (partitions <= before) throw new Error(`Give the new total, which must be above ${count(before)}.`);
    const run = async () => {
      await call("add_partitions", { topic: name, topic_id: id, partitions });
      announce(`Topic ${name} has ${counted(partitions, "partition")}.`);
      navigate("topic", { name });
    };
    const body = warnings([
      "Partitions cannot be removed again.",
      "Keys hash to other partitions afterwards, so a key's new records may overtake its old ones, and compaction keeps both.",
      "A group with auto.offset.reset=latest skips the records that reach a new partition before the group does.",
    ]);
    const title = `Grow ${name} from ${count(before)} to ${counted(partitions, "partition")}?`;
    return { title, body, action: { label: `Add ${counted(partitions - before, "partition")}`, destructive: true, run } };
  };
  const body = field("New total", total, `The topic has ${counted(before, "partition")}.`);
  openDialog({ title: `Add partitions to ${name}`, body, action: { label: "Review", run: review } });
}

/** @type {(topic: string) => void} */
export function deleteRecords(topic) {
  const [partition, before] = [integerInput({ placeholder: "All" }), seekFields("Delete up to")];
  before.kind.querySelector("[value=earliest]")?.remove();
  before.kind.value = "time";
  before.update();
  const run = async () =>
    confirmDeletion(topic, await call("preview_record_deletion", { topic, partition: integerOf(partition), before: before.read() }));
  const body = [
    note("The record at the offset or time is kept. Newest deletes all records."),
    h("div", { class: "toolbar" }, field("Partition", partition), before.fields),
  ];
  openDialog({ title: `Delete records of ${topic}`, body, action: { label: "Review", run } });
}

/** @type {(topic: string, preview: RecordDeletion) => Step} */
function confirmDeletion(topic, { topic_id, partitions, groups_behind, warnings: doubts }) {
  if (!partitions.length) throw new Error("No records are that old, so there is nothing to delete.");
  const total = counted(sum(partitions.map(({ start, before }) => before - start)), "offset");
  const typed = input({ required: true });
  const run = async () => {
    if (typed.value !== topic) throw new Error("The name differs, so nothing was deleted.");
    const offsets = Object.fromEntries(partitions.map(({ partition, before }) => [partition, before]));
    await call("delete_records", { topic, topic_id, offsets });
    announce(`Deleted ${total} of ${topic}.`);
    navigate("topic", { name: topic });
  };
  const behind = groups_behind.slice(0, LISTED_GROUPS).join(", ") + (groups_behind.length > LISTED_GROUPS ? ", and more" : "");
  const body = [
    warnings([
      `This deletes ${total} in ${counted(partitions.length, "partition")}, from both tiers. Only a clone of an earlier restore point can bring them back.`,
      ...(behind ? [`These groups have not consumed all of them: ${behind}.`] : []),
      ...doubts,
    ]),
    field("Type the topic's name", typed),
    table("Records to delete", partitions.slice(0, LISTED_PARTITIONS), [
      ["Partition", ({ partition }) => partition, "number"],
      ["Deleted offsets", ({ start, before }) => `${start} to ${before - 1}`],
      ["Offsets left", ({ before, end }) => count(end - before), "number"],
    ]),
    partitions.length > LISTED_PARTITIONS && note(`And ${counted(partitions.length - LISTED_PARTITIONS, "more partition")}.`),
  ];
  return { title: `Delete ${total} of ${topic}?`, body, action: { label: "Delete records", destructive: true, run } };
}
