// The list of SCRAM users, and the dialogs that create one, change a password and delete a user.

import { action, editableList } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input } from "../lib/fields.js";
import { announce, badge, empty, note, table, warnings } from "../lib/widgets.js";
import { accessLink } from "./acls.js";

const OPEN_CONNECTIONS = "Open connections last until they authenticate again.";

/** @type {(parameters: URLSearchParams, signal: AbortSignal, own: User) => Child} */
export function usersPanel(parameters, signal, own) {
  /** @type {(name: string) => string[]} */
  const ownWarning = (name) => (own.principal === `User:${name}` ? ["This is your own user, so your session ends."] : []);
  return editableList(parameters, signal, {
    load: (query, signal) => call("list_users", query, signal),
    render: ({ users, denial }, changed) => {
      if (!users.length) return empty("No SCRAM users", "Users of PLAIN, OAuth and certificates are not stored in the cluster.");
      /** @type {(user: ScramUser) => Child} */
      const actions = ({ name }) =>
        h(
          "div",
          { class: "actions" },
          action("Change password", denial, () => setPassword(name, ownWarning(name), changed), {
            "aria-label": `Change password of ${name}`,
          }),
          action("Delete", denial, () => deleteUser(name, ownWarning(name), changed), { "aria-label": `Delete ${name}` }),
        );
      return table("Users", users, [
        ["User", ({ name }) => accessLink(`User:${name}`, name), "name"],
        ["Mechanisms", ({ mechanisms }) => mechanisms.map((mechanism) => badge(mechanism))],
        ["Actions", actions, "number"],
      ]);
    },
    addLabel: "Create user",
    add: (_, changed) => setPassword(null, [], changed),
  });
}

/**
 * Creates a user if `existing` is null.
 * @type {(existing: string | null, cautions: string[], done: () => void) => void}
 */
function setPassword(existing, cautions, done) {
  const name = input({ required: true });
  const secret = () => input({ type: "password", autocomplete: "new-password", required: true });
  const [password, repeated] = [secret(), secret()];
  const run = async () => {
    if (password.value !== repeated.value) throw new Error("The two passwords differ.");
    const user = existing ?? name.value.trim();
    await call("set_password", { user, password: password.value, is_new: existing === null });
    announce(existing === null ? `Created user ${user}.` : `Changed the password of ${user}.`);
    done();
  };
  const body = [
    existing === null ? field("Name", name) : warnings([...cautions, `The old password stops working at once. ${OPEN_CONNECTIONS}`]),
    field("Password", password),
    field("Password again", repeated),
  ];
  const [title, label] = existing === null ? ["Create a user", "Create"] : [`Change the password of ${existing}`, "Change"];
  openDialog({ title, body, action: { label, run } });
}

/** @type {(user: string, cautions: string[], done: () => void) => void} */
function deleteUser(user, cautions, done) {
  const run = async () => {
    await call("delete_user", { user });
    announce(`Deleted user ${user}.`);
    done();
  };
  const body = [
    warnings([...cautions, `Clients, and brokers, with this user can no longer authenticate. ${OPEN_CONNECTIONS}`]),
    note("The user's ACLs and quotas stay, and apply to a new user with this name."),
  ];
  openDialog({ title: `Delete user ${user}?`, body, action: { label: "Delete user", destructive: true, run } });
}
