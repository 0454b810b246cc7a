// The dialog that resets a group's offsets.

import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input, integerInput, integerOf, seekFields } from "../lib/fields.js";
import { count, counted, sum } from "../lib/format.js";
import { announce, note, table, warnings } from "../lib/widgets.js";

/** @type {(change: OffsetChange) => string} */
function effect({ before, after, shift }) {
  if (before === null) return "First offset";
  const move = shift === 0 ? "Skips nothing" : `${shift > 0 ? "Skips" : "Repeats"} ${count(Math.abs(shift))}`;
  return before + shift === after ? move : `${move}; was out of range`;
}

/** @type {(summary: GroupSummary, done: () => void) => void} */
export function resetOffsets({ group, topics }, done) {
  const name = input({ required: true, value: topics.length === 1 ? topics[0] : "", list: "group-topics" });
  const [partition, to] = [integerInput({ placeholder: "All" }), seekFields("Reset to")];
  const review = async () => {
    const target = { group: group.id, topic: name.value.trim() };
    const { changes } = await call("preview_reset", { ...target, partition: integerOf(partition), to: to.read() });
    /** @type {(sign: number) => string} */
    const total = (sign) => counted(sum(changes.map((change) => Math.max(0, sign * change.shift))), "offset");
    const run = async () => {
      await call("reset_offsets", { ...target, offsets: Object.fromEntries(changes.map(({ partition, after }) => [partition, after])) });
      announce(`Reset ${counted(changes.length, "partition")} of ${target.topic}.`);
      done();
    };
    const body = [
      warnings([`The group will skip ${total(1)}, and consume ${total(-1)} again.`]),
      group.kind === "share" && note("The group also forgets its acknowledgements and delivery counts."),
      table("New offsets", changes, [
        ["Partition", (change) => change.partition, "number"],
        ["Now", (change) => change.before ?? "–", "number"],
        ["New", (change) => change.after, "number"],
        ["Effect", effect],
      ]),
    ];
    return { title: `Reset the offsets in ${target.topic}?`, body, action: { label: "Reset", destructive: true, run } };
  };
  const body = [
    note("The group must have no members. An offset outside a partition moves to its nearest end."),
    field("Topic", name),
    h(
      "datalist",
      { id: "group-topics" },
      topics.map((value) => h("option", { value })),
    ),
    h("div", { class: "toolbar" }, field("Partition", partition), to.fields),
  ];
  openDialog({ title: "Reset offsets", body, action: { label: "Review", run: review } });
}
