// What a user may do, as the authorizer decides it.

import { call } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { field, form, input } from "../lib/fields.js";
import { live } from "../lib/live.js";
import { remember } from "../lib/route.js";
import { badge, empty, note, pager, table, warnings } from "../lib/widgets.js";
import { describeAcl } from "./acls.js";

/** @type {(parameters: URLSearchParams, signal: AbortSignal, user: User) => Child} */
export function accessPanel(parameters, signal, user) {
  const principal = input({ required: true, value: parameters.get("principal") ?? user.principal });
  const host = input({ placeholder: "Any", value: parameters.get("host") ?? "" });
  const name = input({ placeholder: "Optional", value: parameters.get("name") ?? "" });
  const read = () => ({ principal: principal.value, host: host.value.trim(), name: name.value.trim() });
  let query = read();
  const access = live(signal, {
    load: async (page, signal) => {
      const { principal, host, name } = query;
      return { name, ...(await call("describe_access", { principal, host: host || undefined, name: name || undefined, page }, signal)) };
    },
    render: (found, show) => [
      h("h2", {}, `What ${found.principal} may do${found.host ? ` from ${found.host}` : ""}`),
      warnings([...(found.super_user ? ["This is a super user, to whom no ACL applies."] : []), ...found.warnings]),
      found.decisions.length > 0 &&
        table(`Decisions about ${found.name}`, found.decisions, [
          ["Resource", ({ resource_type }) => `${resource_type} ${found.name}`, "name"],
          ["Operation", ({ operation }) => operation],
          ["Decision", ({ allowed }) => (allowed ? badge("allowed", "good") : badge("denied", "bad"))],
          ["Because of", ({ reason, acl }) => (acl ? describeAcl(acl) : reason), "name"],
        ]),
      found.resources.length
        ? table("Allowed operations", found.resources, [
            ["Type", ({ resource_type }) => resource_type],
            ["Name", ({ name }) => name, "name"],
            ["Allowed", ({ operations }) => operations.map((operation) => badge(operation)), "name"],
          ])
        : empty("Nothing", "The user may do nothing with the cluster, or with a topic or group that you may describe."),
      pager(found.paging, show),
      note(
        "The list has the topics and groups that exist and that you may describe. For any other, and for a transactional id, give its name.",
      ),
    ],
  });
  const submit = () => {
    query = read();
    remember(query);
    access.show(0);
  };
  const fields = [field("Principal", principal), field("Host", host), field("Resource name", name)];
  return [form({ class: "toolbar" }, submit, fields, h("button", { class: "primary" }, "Check")), access.element];
}
