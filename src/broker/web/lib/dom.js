// Builds elements. A string always becomes a text node, and the CSP forbids every way to parse HTML.

/** @typedef {Record<string, string | number | boolean | undefined | EventListener>} Attributes */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes A function is a listener: `onclick` listens for `click`.
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/** @type {(tag: keyof SVGElementTagNameMap, attributes: Attributes, ...children: Child[]) => SVGElement} */
export function svg(tag, attributes, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** @type {(element: Element, ...children: Child[]) => void} */
export function fill(element, ...children) {
  element.replaceChildren(...nodes(children));
}

/** @type {<T extends Element>(element: T, attributes: Attributes, children: Child[]) => T} */
function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name.slice("on".length), value);
    else if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  fill(element, children);
  return element;
}

/** @type {(child: Child) => (Node | string)[]} */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child === false || child === null || child === undefined) return [];
  return [typeof child === "number" ? String(child) : child];
}

const FOCUSABLE = "a, button, summary, [tabindex]";

/**
 * As `fill`, but the focus, open `details` and the scroll positions of tables survive.
 * @type {(element: Element, children: Child) => void}
 */
export function refill(element, children) {
  /** @type {(selector: string) => Element[]} */
  const all = (selector) => [...element.querySelectorAll(selector)];
  /** @type {(one: Element) => string | null} */
  const identity = (one) => one.getAttribute("data-key") ?? one.getAttribute("aria-label") ?? one.textContent;
  const focused = all(FOCUSABLE).find((one) => one === document.activeElement);
  const alike = () => all(FOCUSABLE).filter((one) => focused && identity(one) === identity(focused));
  const position = alike().findIndex((one) => one === focused);
  const open = all("details[open]").map(identity);
  const scrolled = all(".scroll").map((one) => one.scrollLeft);
  fill(element, children);
  for (const details of all("details")) details.toggleAttribute("open", open.includes(identity(details)));
  all(".scroll").forEach((one, index) => one.scrollTo({ left: scrolled[index] }));
  const successor = alike()[position];
  if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
}
