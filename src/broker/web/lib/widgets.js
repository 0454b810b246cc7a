// The parts that several views share.

/** @import { Attributes } from "./dom.js" */
import { fill, h } from "./dom.js";
import { count } from "./format.js";
import { href } from "./route.js";

/**
 * A title, a cell and a class.
 * @template Row
 * @typedef {[string, (row: Row) => Child, ("number" | "wide" | "name")?]} Column
 */

/** @type {<Row>(label: string, rows: Row[], columns: Column<Row>[]) => HTMLElement} */
export function table(label, rows, columns) {
  const head = h(
    "tr",
    {},
    columns.map(([title, , kind]) => h("th", { scope: "col", class: kind }, title)),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      {},
      columns.map(([, cell, kind]) => h("td", { class: kind }, cell(row))),
    ),
  );
  return scrollable(label, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/** @type {(label: string, content: Child) => HTMLElement} */
export const scrollable = (label, content) => h("div", { class: "card scroll", role: "group", "aria-label": label, tabindex: 0 }, content);

/** @type {(label: Child, onclick: () => unknown, attributes?: Attributes) => HTMLButtonElement} */
export const button = (label, onclick, attributes) => h("button", { type: "button", onclick: () => onclick(), ...attributes }, label);

/** @type {(title: string, ...actions: Child[]) => HTMLElement} */
export const heading = (title, ...actions) => h("div", { class: "heading" }, h("h1", { tabindex: -1 }, title), actions);

/** @type {(text: string, tone?: "good" | "warn" | "bad") => HTMLElement} */
export const badge = (text, tone) => h("span", { class: `badge ${tone ?? ""}` }, text);

/** @type {(...content: Child[]) => HTMLElement} */
export const note = (...content) => h("p", { class: "muted" }, content);

/** @type {(title: string, advice: string) => HTMLElement} */
export const empty = (title, advice) => h("div", { class: "card empty" }, h("strong", {}, title), note(advice));

/** @type {(error: unknown, ...actions: Child[]) => HTMLElement} */
export function failure(error, ...actions) {
  return h("div", { class: "notice bad", role: "alert" }, h("p", {}, error instanceof Error ? error.message : String(error)), actions);
}

/** @type {(lines: string[]) => Child} */
export const warnings = (lines) =>
  lines.length > 0 &&
  h(
    "div",
    { class: "notice warn" },
    lines.map((line) => h("p", {}, line)),
  );

/**
 * Each entry is a label, a value and a remark.
 * @type {(...entries: [string, Child, Child?][]) => HTMLElement}
 */
export function stats(...entries) {
  const cards = entries.map(([label, value, remark]) =>
    h("div", { class: "card" }, h("dt", {}, label), h("dd", {}, value, remark && h("small", {}, remark))),
  );
  return h("dl", { class: "stats" }, cards);
}

/** @type {(...entries: [string, Child][]) => HTMLElement} */
export function facts(...entries) {
  return h(
    "dl",
    { class: "facts" },
    entries.map(([label, value]) => value !== null && [h("dt", {}, label), h("dd", {}, value)]),
  );
}

/** @type {(paging: Paging, show: (page: number) => void) => Child} */
export function pager({ page, pages, total }, show) {
  /** @type {(label: string, to: number) => Child} */
  const step = (label, to) => {
    const exists = to >= 0 && to < pages && to !== page;
    // A disabled button would lose the focus.
    return button(label, () => exists && show(to), { "aria-disabled": String(!exists) });
  };
  const position = note(`Page ${page + 1} of ${pages}, ${count(total)} in all`);
  return (
    pages > 1 &&
    h("div", { class: "pager" }, position, step("First", 0), step("Previous", page - 1), step("Next", page + 1), step("Last", pages - 1))
  );
}

/**
 * Links to the tabs of a view, and the content of the chosen one. Each tab is an id, a label and its content.
 * @type {(label: string, tabs: [string, string, () => Child][], chosen: string, address: (tab: string) => string) => Child}
 */
export function tabbed(label, tabs, chosen, address) {
  const links = tabs.map(([tab, text]) => h("a", { href: address(tab), "aria-current": tab === chosen && "page" }, text));
  return [h("nav", { class: "tabs", "aria-label": label }, links), tabs.find(([tab]) => tab === chosen)?.[2]()];
}

/** @type {(name: string) => HTMLElement} */
export const topicLink = (name) => h("a", { href: href("topic", { name }) }, name);

/** @type {(id: string) => HTMLElement} */
export const groupLink = (id) => h("a", { href: href("group", { id }) }, h("bdi", {}, id.trim() ? id : JSON.stringify(id)));

const ANNOUNCEMENT_MS = 8000;
export const announcements = h("div", { class: "announcements", role: "status" });

/**
 * Confirms a change, or explains why there was none, also to screen readers.
 * @type {(text: string, tone?: "good" | "warn") => void}
 */
export function announce(text, tone = "good") {
  const message = h("p", { class: `notice ${tone}` }, text);
  fill(announcements, message);
  setTimeout(() => message.remove(), ANNOUNCEMENT_MS);
}
