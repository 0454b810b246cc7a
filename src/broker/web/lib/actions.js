// The buttons of actions that a user may be denied, and the lists that have them.

/** @import { Attributes } from "./dom.js" */
import { h, refill } from "./dom.js";
import { field, input } from "./fields.js";
import { live, REFRESH_MS } from "./live.js";
import { remember } from "./route.js";
import { announce, button, pager } from "./widgets.js";

/**
 * A denied button keeps its place in the tab order. The reason is its tooltip and its description, and appears when it is pressed.
 * @type {(label: string, denial: Denial, run: () => unknown, attributes?: Attributes) => HTMLButtonElement}
 */
export function action(label, denial, run, attributes) {
  if (denial === null) return button(label, run, attributes);
  return button(label, () => announce(`Not possible: ${denial}.`, "warn"), { ...attributes, "aria-disabled": "true", title: denial });
}

/**
 * A paged list with a filter, and a button that adds to the list.
 * @template {Paged & Deniable} Data
 * @param {URLSearchParams} parameters
 * @param {AbortSignal} signal
 * @param {object} options
 * @param {(query: ListQuery, signal: AbortSignal) => Promise<Data>} options.load
 * @param {(data: Data, changed: () => void) => Child} options.render
 * @param {string} options.addLabel
 * @param {(data: Data, changed: () => void) => void} options.add
 * @returns {Child}
 */
export function editableList(parameters, signal, { load, render, addLabel, add }) {
  const filter = input({ type: "search", value: parameters.get("filter") ?? "" });
  const actions = h("div", { class: "actions" });
  const list = live(signal, {
    load: (page, signal) => load({ filter: filter.value, page }, signal),
    render: (data, show) => {
      refill(
        actions,
        action(addLabel, data.denial, () => add(data, show), { class: "primary" }),
      );
      return [render(data, show), pager(data.paging, show)];
    },
    everyMs: REFRESH_MS,
  });
  const oninput = () => {
    remember({ filter: filter.value });
    list.show(0);
  };
  return [h("div", { class: "toolbar", oninput }, field("Filter", filter), actions), list.element];
}
