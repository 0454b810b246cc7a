// The tabs for ACLs, users, quotas, and a user's access.

/** @import { View } from "../lib/route.js" */
import { href } from "../lib/route.js";
import { heading, tabbed } from "../lib/widgets.js";
import { accessPanel } from "./access.js";
import { aclsPanel } from "./acls.js";
import { quotasPanel } from "./quotas.js";
import { usersPanel } from "./users.js";

/** @type {View} */
export function securityView(parameters, signal, user) {
  /** @type {[string, string, () => Child][]} */
  const tabs = [
    ["acls", "ACLs", () => aclsPanel(parameters, signal)],
    ["users", "Users", () => usersPanel(parameters, signal, user)],
    ["quotas", "Quotas", () => quotasPanel(parameters, signal)],
    ["access", "Access", () => accessPanel(parameters, signal, user)],
  ];
  const chosen = parameters.get("tab") ?? (user.describes_cluster ? "acls" : "access");
  return [heading("Security"), tabbed("Security", tabs, chosen, (tab) => href("security", { tab }))];
}
