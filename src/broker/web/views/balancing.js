// Balances and decommissions: their previews, their progress, and their cancellation.

/** @import { Step } from "../lib/dialog.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { count, counted, size } from "../lib/format.js";
import { announce, note, table, warnings } from "../lib/widgets.js";

/** @type {(done: () => void) => void} */
export function previewBalance(done) {
  /** @type {() => Promise<Step>} */
  const review = async () => {
    const plan = await call("preview_balance", {});
    const run = async () => {
      await call("start_balance", {});
      announce("Started a balance.");
      done();
    };
    return { title: "Balance the cluster?", body: planSummary(plan), action: { label: "Start balance", run } };
  };
  const body = note(
    "A balance evens out replicas, leaders and local bytes, and elects the preferred leaders. Remote segments do not move.",
  );
  openDialog({ title: "Balance", body, action: { label: "Preview", run: review } });
}

/** @type {(cluster: Cluster, broker: number, done: () => void) => Child} */
export function decommissionAction({ status, denial }, broker, done) {
  /** @type {() => Promise<Step>} */
  const review = async () => {
    const plan = await call("preview_decommission", { broker });
    const run = async () => {
      await call("start_decommission", { broker });
      announce(`Started to decommission broker ${broker}.`);
      done();
    };
    const left = plan.brokers.find(({ id }) => id === broker)?.after.replicas ?? 0;
    const stuck = left ? [`${counted(left, "replica")} cannot leave broker ${broker} now, so the decommission will wait.`] : [];
    const body = [warnings(stuck), planSummary(plan)];
    return { title: `Decommission broker ${broker}?`, body, action: { label: "Decommission", destructive: true, run } };
  };
  const body = note(
    "The broker's replicas move to the others. The broker then loses its vote and its registration. You can cancel until then, but moved replicas stay where they are.",
  );
  const open = () => openDialog({ title: `Decommission broker ${broker}`, body, action: { label: "Preview", run: review } });
  const isLeaving = status.operations.decommissions.some((one) => one.broker === broker);
  return action("Decommission", denial ?? (isLeaving ? "the broker is being decommissioned" : null), open, {
    "aria-label": `Decommission broker ${broker}`,
  });
}

/** @type {(plan: BalancePlan) => Child} */
function planSummary({ brokers, moves, copies, bytes, largest_moves, unmovable_partitions }) {
  /** @type {(format: (value: number) => string, key: keyof BrokerShare) => (change: BrokerChange) => string} */
  const change =
    (format, key) =>
    ({ before, after }) =>
      before[key] === after[key] ? format(after[key]) : `${format(before[key])} → ${format(after[key])}`;
  const unmovable = `${counted(unmovable_partitions, "partition")} cannot move now: without a leader, under-replicated or being reassigned.`;
  return [
    note(
      `${counted(moves, "move")}, with ${counted(copies, "new replica")} and ${size(bytes)} to copy. The plan is made anew while it runs.`,
    ),
    warnings(unmovable_partitions ? [unmovable] : []),
    table("Brokers before and after", brokers, [
      ["Broker", ({ id }) => id],
      ["Replicas", change(count, "replicas"), "number"],
      ["Preferred leaders", change(count, "preferred_leaders"), "number"],
      ["Local", change(size, "local_bytes"), "number"],
    ]),
    largest_moves.length > 0 &&
      h(
        "details",
        {},
        h("summary", {}, largest_moves.length < moves ? "The largest moves" : "The moves"),
        table("Moves", largest_moves, [
          ["Partition", ({ topic, partition }) => `${topic}-${partition}`, "name"],
          ["From", ({ from }) => from.join(", ")],
          ["To", ({ to }) => to.join(", ")],
          ["To copy", (move) => size(move.bytes), "number"],
        ]),
      ),
  ];
}

/** @type {(cluster: Cluster, done: () => void) => Child} */
export function operationsInProgress({ status: { operations }, denial }, done) {
  /** @type {(text: string, name: string, cancel: () => Promise<unknown>) => Child} */
  const progress = (text, name, cancel) => {
    const run = async () => {
      await cancel();
      announce(`Cancelled the ${name}.`);
      done();
    };
    const body = note("The moves in flight are reverted. Finished moves stay.");
    const ask = () => openDialog({ title: `Cancel the ${name}?`, body, action: { label: "Stop moving", run } });
    return h("div", { class: "notice" }, h("p", {}, text), action(`Cancel the ${name}`, denial, ask));
  };
  const inFlight = `${counted(operations.moves, "move")} in flight`;
  return [
    operations.balancing && progress(`A balance is running, with ${inFlight}.`, "balance", () => call("cancel_balance", {})),
    operations.decommissions.map(({ broker, finished, replicas_left, waiting_for }) => {
      if (finished) return note(`Broker ${broker} is decommissioned, and can be stopped for good.`);
      const waiting = waiting_for ? ` Waiting: ${waiting_for}` : "";
      const text = `Broker ${broker} is being decommissioned: ${counted(replicas_left, "replica")} left, ${inFlight}.${waiting}`;
      return progress(text, `decommission of broker ${broker}`, () => call("cancel_decommission", { broker }));
    }),
  ];
}
