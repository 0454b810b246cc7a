// The list of ACLs, and the dialogs that create and delete them.

/** @import { Step } from "../lib/dialog.js" */
/** @import { Column } from "../lib/widgets.js" */
import { action, editableList } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { field, input, select } from "../lib/fields.js";
import { counted } from "../lib/format.js";
import { href } from "../lib/route.js";
import { announce, badge, empty, table, warnings } from "../lib/widgets.js";

const CLUSTER_NAME = "kafka-cluster";

/** @type {(principal: string, label?: string) => HTMLElement} */
export const accessLink = (principal, label = principal) =>
  h("a", { href: href("security", { tab: "access", principal }) }, h("bdi", {}, label));

/** @type {(acl: Acl) => string} */
const resourceOf = ({ resource_type, pattern_type, name }) => `${resource_type} ${pattern_type === "PREFIXED" ? "prefix " : ""}${name}`;

/** @type {(acl: Acl) => string} */
export const describeAcl = (acl) =>
  `${acl.permission} ${acl.principal} ${acl.operation} on ${resourceOf(acl)}${acl.host === "*" ? "" : ` from ${acl.host}`}`;

/** @type {Column<Acl>[]} */
const RULE_COLUMNS = [
  ["Permission", ({ permission }) => badge(permission, permission === "ALLOW" ? "good" : "bad")],
  ["Operation", ({ operation }) => operation],
  ["Resource", resourceOf, "name"],
  ["Host", ({ host }) => host],
];

/** @type {(parameters: URLSearchParams, signal: AbortSignal) => Child} */
export function aclsPanel(parameters, signal) {
  return editableList(parameters, signal, {
    load: (query, signal) => call("list_acls", query, signal),
    render: ({ acls, denial }, changed) => {
      if (!acls.length) return empty("No ACLs", "The filter looks at principals and resource names.");
      /** @type {(acl: Acl) => Promise<void>} */
      const remove = (acl) => review({ delete: [acl] }, changed).then(openDialog, (error) => announce(error.message, "warn"));
      return table("ACLs", acls, [
        ["Principal", ({ principal }) => accessLink(principal), "name"],
        ...RULE_COLUMNS,
        ["Action", (acl) => action("Delete", denial, () => remove(acl), { "aria-label": `Delete ${describeAcl(acl)}` }), "number"],
      ]);
    },
    addLabel: "Create ACL",
    add: ({ operations }, changed) => createAcls(new Map(operations), changed),
  });
}

/** @type {(operations: Map<string, string[]>, done: () => void) => void} */
function createAcls(operations, done) {
  const [principal, host, name] = [input({ required: true }), input({ required: true, value: "*" }), input({ required: true })];
  /** @type {(...names: string[]) => HTMLSelectElement} */
  const choice = (...names) => select(names.map((one) => [one, one]));
  const [permission, kind, pattern] = [choice("ALLOW", "DENY"), choice(...operations.keys()), choice("LITERAL", "PREFIXED")];
  const boxes = h("fieldset", { class: "toolbar" });
  const update = () => {
    const names = [...(operations.get(kind.value) ?? []), "ALL"];
    fill(
      boxes,
      h("legend", {}, "Operations"),
      names.map((value) => field(value, input({ type: "checkbox", value }))),
    );
    name.disabled = pattern.disabled = kind.value === "CLUSTER";
  };
  kind.addEventListener("change", update);
  update();
  const run = () => {
    const chosen = [...boxes.querySelectorAll("input")].filter((box) => box.checked);
    const resource = name.disabled
      ? { pattern_type: "LITERAL", name: CLUSTER_NAME }
      : { pattern_type: pattern.value, name: name.value.trim() };
    const rule = {
      ...resource,
      resource_type: kind.value,
      principal: principal.value,
      host: host.value.trim(),
      permission: permission.value,
    };
    return review({ create: chosen.map(({ value }) => ({ ...rule, operation: value })) }, done);
  };
  const body = [
    field("Principal", principal, "A user's name, or * for all users."),
    h("div", { class: "toolbar" }, field("Permission", permission), field("Host", host)),
    h("div", { class: "toolbar" }, field("Resource type", kind), field("Pattern", pattern), field("Resource name", name)),
    boxes,
  ];
  openDialog({ title: "Create ACLs", body, action: { label: "Review", run } });
}

/** @type {(change: AclChange, done: () => void) => Promise<Step>} */
async function review(change, done) {
  const { acls, effects } = await call("preview_acls", change);
  const [label, verb] = "create" in change ? ["Create", "Created"] : ["Delete", "Deleted"];
  const run = async () => {
    await call("change_acls", change);
    announce(`${verb} ${counted(acls.length, "ACL")}.`);
    done();
  };
  return {
    title: `${label} ${counted(acls.length, "ACL")} of ${acls[0]?.principal}?`,
    body: [warnings(effects), table("Affected ACLs", acls, RULE_COLUMNS)],
    action: { label, destructive: "delete" in change || effects.length > 0, run },
  };
}
