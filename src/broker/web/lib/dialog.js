// Modal dialogs. A step can return a next one, which is how a change shows its effect and asks first.

import { fill, h } from "./dom.js";
import { form } from "./fields.js";
import { button, failure, note } from "./widgets.js";

/**
 * @typedef {object} Step
 * @property {string} title
 * @property {Child} body
 * @property {{ label: string, destructive?: boolean, run: () => Promise<Step | void> }} [action]
 */

/** @type {(first: Step) => void} */
export function openDialog(first) {
  let isBusy = false;
  const dialog = h("dialog", {
    "aria-labelledby": "dialog-title",
    onclose: () => dialog.remove(),
    // Closing would hide the outcome without cancelling the change.
    oncancel: (event) => isBusy && event.preventDefault(),
  });

  /** @type {(step: Step, previous?: Step) => void} */
  function show(step, previous) {
    const { title, body, action } = step;
    const outcome = h("div");
    const cancel = button(action ? "Cancel" : "Close", () => isBusy || dialog.close());
    const submit = async () => {
      if (!action || isBusy) return;
      isBusy = true;
      fill(outcome, note("Working…"));
      try {
        const next = await action.run();
        if (next) show(next, step);
        else dialog.close();
      } catch (error) {
        fill(outcome, failure(error));
      }
      isBusy = false;
    };
    const back = action && previous && button("Back", () => isBusy || show(previous));
    // The second click of a double click must not confirm the next step.
    /** @type {EventListener} */
    const onclick = (event) => {
      if (event instanceof MouseEvent && event.detail > 1) event.preventDefault();
    };
    const confirm = action && h("button", { class: action.destructive ? "danger" : "primary", onclick }, action.label);
    const heading = h("h2", { id: "dialog-title", tabindex: -1 }, title);
    fill(dialog, form({ class: "stack" }, submit, heading, body, outcome, h("div", { class: "actions" }, back, cancel, confirm)));
    // Never the confirming button, which a repeated Enter would press.
    const control = dialog.querySelector("input:enabled, select, textarea");
    (action && control instanceof HTMLElement ? control : heading).focus();
  }

  document.body.append(dialog);
  dialog.showModal();
  show(first);
}
