// The list of quotas, and the dialog that sets and removes them.

/** @import { Column } from "../lib/widgets.js" */
import { action, editableList } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { field, input, select } from "../lib/fields.js";
import { size } from "../lib/format.js";
import { announce, empty, note, table } from "../lib/widgets.js";

const IP_KEY = "connection_creation_rate";
/**
 * A key, its title, and its value as text.
 * @type {[string, string, (value: number) => string][]}
 */
const KEYS = [
  ["producer_byte_rate", "Produce", (value) => `${size(value)}/s`],
  ["consumer_byte_rate", "Fetch", (value) => `${size(value)}/s`],
  ["request_percentage", "Request time", (value) => `${value} %`],
  ["controller_mutation_rate", "Partition changes", (value) => `${value}/s`],
  [IP_KEY, "Connections", (value) => `${value}/s`],
];
/** @type {Record<string, string>} */
const TYPES = { user: "User", "client-id": "Client id", ip: "IP address" };

/** @type {(entity: QuotaEntity) => string} */
function describe(entity) {
  const parts = Object.entries(TYPES).flatMap(([type, label]) =>
    entity[type] === undefined ? [] : `${label} ${entity[type] ?? "(default)"}`,
  );
  return parts.join(", ");
}

/** @type {(parameters: URLSearchParams, signal: AbortSignal) => Child} */
export function quotasPanel(parameters, signal) {
  return editableList(parameters, signal, {
    load: (query, signal) => call("list_quotas", query, signal),
    render: ({ quotas, denial }, changed) => {
      if (!quotas.length) return empty("No quotas", "A quota limits a user, a client id or an IP address on each broker.");
      /** @type {Column<Quota>[]} */
      const columns = KEYS.map(([key, title, format]) => [
        title,
        ({ values }) => (values[key] === undefined ? "–" : format(values[key])),
        "number",
      ]);
      return table("Quotas", quotas, [
        ["Applies to", ({ entity }) => describe(entity), "name"],
        ...columns,
        [
          "Action",
          (quota) => action("Edit", denial, () => editQuota(quota, changed), { "aria-label": `Edit ${describe(quota.entity)}` }),
          "number",
        ],
      ]);
    },
    addLabel: "Set quota",
    add: (_, changed) => editQuota(null, changed),
  });
}

/**
 * Only the values that the user has changed are sent. Without a `quota`, the user chooses the entity too.
 * @type {(quota: Quota | null, done: () => void) => void}
 */
function editQuota(quota, done) {
  const kind = select([
    ["user", "User"],
    ["client-id", "Client id"],
    ["user client-id", "User and client id"],
    ["ip", "IP address"],
  ]);
  const names = Object.entries(TYPES).map(([type, label]) => ({ type, label, control: input({ placeholder: "The default for all" }) }));
  const rates = KEYS.map(([key]) => ({ key, control: input({ value: quota?.values[key], placeholder: "None" }) }));
  const types = () => (quota ? Object.keys(quota.entity) : kind.value.split(" "));
  const chosenNames = () => names.filter(({ type }) => !quota && types().includes(type));
  const chosenRates = () => rates.filter(({ key }) => (key === IP_KEY) === types().includes("ip"));
  const fields = h("div", { class: "stack" });
  const update = () =>
    fill(
      fields,
      chosenNames().map(({ label, control }) => field(label, control)),
      h(
        "div",
        { class: "toolbar" },
        chosenRates().map(({ key, control }) => field(key, control)),
      ),
    );
  kind.addEventListener("change", update);
  update();
  const run = async () => {
    const entity = quota?.entity ?? Object.fromEntries(chosenNames().map(({ type, control }) => [type, control.value.trim() || null]));
    const edited = chosenRates().filter(({ control }) => control.value.trim() !== control.defaultValue);
    if (!edited.length) throw new Error("Change at least one quota.");
    const values = Object.fromEntries(edited.map(({ key, control }) => [key, control.value.trim() || null]));
    await call("change_quotas", { entity, values });
    announce(`Changed the quotas of ${describe(entity)}.`);
    done();
  };
  const body = [
    !quota && field("Applies to", kind),
    fields,
    note("Each quota holds for one broker. A byte rate may have a unit, such as 10MB. An emptied quota is removed."),
  ];
  openDialog({ title: quota ? `Quotas of ${describe(quota.entity)}` : "Set a quota", body, action: { label: "Apply", run } });
}
