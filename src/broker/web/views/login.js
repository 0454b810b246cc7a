// The login form.

import { call } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { field, form, input } from "../lib/fields.js";
import { failure, note } from "../lib/widgets.js";

/** @type {(session: Session, done: () => void) => HTMLElement} */
export function loginForm({ takes_password, takes_token }, done) {
  const user = input({ autocomplete: "username", required: !takes_token });
  const password = input({ type: "password", autocomplete: "current-password", required: !takes_token });
  const token = input({ type: "password", required: !takes_password });
  const outcome = h("div");
  const submit = () => {
    fill(outcome);
    const credentials = token.value ? { token: token.value } : { user: user.value, password: password.value };
    call("login", credentials).then(done, (error) => fill(outcome, failure(error)));
  };
  return form(
    { class: "stack" },
    submit,
    note("Use your Kafka credentials. Your ACLs apply."),
    takes_password && [field("User", user), field("Password", password)],
    takes_token && field("OAuth access token", token, takes_password && "Instead of a user and a password."),
    outcome,
    h("button", { class: "primary" }, "Log in"),
  );
}
