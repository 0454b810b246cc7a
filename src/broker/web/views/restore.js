// Restore points on a timeline, the topics in one of them, and the dialogs that clone and undelete.

/** @import { Step } from "../lib/dialog.js" */
/** @import { View } from "../lib/route.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { axis, legend, scale } from "../lib/charts.js";
import { openDialog } from "../lib/dialog.js";
import { fill, h, refill, svg } from "../lib/dom.js";
import { field, input, select } from "../lib/fields.js";
import { count, dateTime, TIME_ZONE } from "../lib/format.js";
import { live } from "../lib/live.js";
import { navigate } from "../lib/route.js";
import { announce, badge, empty, heading, note, pager, table, topicLink, warnings } from "../lib/widgets.js";

/** @type {View} */
export function restoreView(_, signal) {
  const actions = h("div", { class: "actions" });
  const list = live(signal, {
    load: (_, signal) => call("list_restore_points", {}, signal),
    render: (found) => {
      refill(actions, [
        action("Undelete a topic", found.denial, undeleteByName),
        action("Take restore point", found.denial, take, { class: "primary" }),
      ]);
      return [
        warnings(found.warnings),
        found.points.length
          ? explorer(found.points, found.denial, signal)
          : empty("No restore points", "Brokers take one every strandline.remote.restore.point.interval.ms."),
      ];
    },
  });
  const run = async () => {
    announce(`Took restore point ${(await call("take_restore_point", {})).id}.`);
    list.show();
  };
  const body = note("Appends pause briefly. The records that are not in the bucket yet are then uploaded.");
  const take = () => openDialog({ title: "Take a restore point", body, action: { label: "Take", run } });
  return [heading("Restore points", actions), list.element];
}

/** @type {(point: RestorePoint) => string} */
function describe({ id, time_ms, complete, precedes_deletion }) {
  return `${id}: ${dateTime(time_ms)}${complete ? "" : ", incomplete"}${precedes_deletion ? ", before a deletion" : ""}`;
}

/**
 * The timeline is for the mouse. The list beneath it makes the same choice.
 * @type {(points: RestorePoint[], denial: Denial, signal: AbortSignal) => Child}
 */
function explorer(points, denial, signal) {
  const chosen = select(points.toReversed().map((point) => [point.id, describe(point)]));
  const [filter, timeline] = [input({ type: "search" }), svg("svg", { class: "timeline", "aria-hidden": "true" })];
  const times = points.map((point) => point.time_ms);
  const [start, end] = [Math.min(...times), Math.max(...times, Date.now())];
  const topics = live(signal, {
    load: async (page, signal) => {
      const point = Number(chosen.value);
      return { point, ...(await call("describe_restore_point", { point, filter: filter.value, page }, signal)) };
    },
    render: (found, show) => [savedTopics(found.topics, found.point, denial), pager(found.paging, show)],
  });
  const oninput = () => {
    draw();
    topics.show(0);
  };
  /** @type {(point: RestorePoint) => Child} */
  const dot = (point) => {
    const kind = point.precedes_deletion ? "unstable" : point.complete ? "remote" : "pending";
    const onclick = () => {
      chosen.value = String(point.id);
      oninput();
    };
    const look = chosen.value === String(point.id) ? { class: `${kind} chosen`, r: 10 } : { class: kind, r: 7 };
    return svg("circle", { ...look, cx: scale(start, end)(point.time_ms), cy: "50%", onclick }, svg("title", {}, describe(point)));
  };
  const draw = () => fill(timeline, svg("rect", { class: "track", y: 18, height: 4, width: "100%" }), points.map(dot));
  draw();
  return [
    legend(["remote", "Complete"], ["pending", "Partial"], ["unstable", "Last before a topic's deletion"]),
    h("div", { class: "card padded" }, timeline, axis(dateTime(start), dateTime(end))),
    h("div", { class: "toolbar", oninput }, field(`Restore point (${TIME_ZONE})`, chosen), field("Filter", filter)),
    topics.element,
  ];
}

/** @type {(topics: SavedTopic[], point: number, denial: Denial) => Child} */
function savedTopics(topics, point, denial) {
  if (!topics.length) return empty("No topics", "Choose another restore point, or a shorter filter.");
  /** @type {(topic: SavedTopic) => Child} */
  const copy = ({ name, deleted, name_is_taken }) =>
    deleted
      ? action(
          "Undelete",
          denial,
          () => copyDialog("undelete_topic", { topic: name, to: name_is_taken ? `${name}-restored` : name, point }),
          {
            "aria-label": `Undelete ${name}`,
          },
        )
      : action("Clone", denial, () => cloneTopic(name, point), { "aria-label": `Clone ${name}` });
  return table("Topics in the restore point", topics, [
    ["Topic", ({ name, deleted }) => (deleted ? [name, " ", badge("deleted", "bad")] : topicLink(name)), "name"],
    ["Partitions", ({ partitions }) => count(partitions), "number"],
    ["Action", copy, "number"],
  ]);
}

/**
 * Without a restore point, the clone has the topic's current records.
 * @type {(topic: string, point?: number) => void}
 */
export const cloneTopic = (topic, point) => copyDialog("clone_topic", { topic, to: `${topic}-clone`, point });

/** @type {(operation: "clone_topic" | "undelete_topic", request: CloneRequest) => void} */
const copyDialog = (operation, request) => openDialog(copyStep(operation, request));

/** @type {() => void} */
function undeleteByName() {
  const name = input({ required: true });
  const run = async () => copyStep("undelete_topic", { topic: name.value.trim(), to: name.value.trim() });
  openDialog({ title: "Undelete a topic", body: field("Deleted topic", name), action: { label: "Next", run } });
}

/** @type {(operation: "clone_topic" | "undelete_topic", request: CloneRequest) => Step} */
function copyStep(operation, request) {
  const [to, keep] = [input({ required: true, value: request.to }), input({ type: "checkbox" })];
  const [label, newest] =
    operation === "clone_topic" ? ["Clone", "a new restore point"] : ["Undelete", "the last restore point before the deletion"];
  const run = async () => {
    const report = await call(operation, { ...request, to: to.value.trim(), retention_ms: keep.checked ? -1 : undefined });
    const title = `Created ${report.topic} from restore point ${report.restore_point.id}, with the records until ${dateTime(report.restore_point.time_ms)}.`;
    if (report.warnings.length) return { title, body: [warnings(report.warnings), h("p", {}, topicLink(report.topic))] };
    announce(title);
    return navigate("topic", { name: report.topic });
  };
  const body = [
    note(
      `The new topic gets the records and settings of ${request.point === undefined ? newest : `restore point ${request.point}`}, and shares its remote segments. Retention applies at once.`,
    ),
    field("New topic", to),
    field("Keep old records (retention.ms=-1)", keep),
  ];
  return { title: `${label} ${request.topic}`, body, action: { label, run } };
}
