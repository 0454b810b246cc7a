// A part of a view that loads its data, shows errors, and keeps itself current.

import { fill, h, refill } from "./dom.js";
import { button, failure, note } from "./widgets.js";

export const REFRESH_MS = 5000;

/**
 * `show` loads a page, or the current one again.
 * @template Data
 * @param {AbortSignal} signal
 * @param {object} options
 * @param {(page: number, signal: AbortSignal) => Promise<Data>} options.load
 * @param {(data: Data, show: (page?: number) => void) => Child} options.render
 * @param {number} [options.everyMs] Without it, the data loads only on request.
 * @returns {{ element: HTMLElement, show: (page?: number) => void }}
 */
export function live(signal, { load, render, everyMs }) {
  const [problem, content] = [h("div"), h("div", { class: "stack" }, note("Loading…"))];
  const element = h("div", { class: "stack" }, problem, content);
  let [page, shown, request] = [0, "", new AbortController()];

  /** @type {(wanted?: number) => Promise<void>} */
  async function show(wanted) {
    page = wanted ?? page;
    request.abort();
    request = new AbortController();
    const current = AbortSignal.any([signal, request.signal]);
    element.ariaBusy = "true";
    try {
      const data = await load(page, current);
      // A button that is replaced while it is pressed would lose the click.
      while (content.matches(":active") && !current.aborted) await new Promise(requestAnimationFrame);
      if (current.aborted) return;
      const text = JSON.stringify(data);
      if (text !== shown || wanted !== undefined) refill(content, render(data, show));
      shown = text;
      fill(problem);
    } catch (error) {
      if (current.aborted) return;
      // Old data is useful only if the request was the same.
      if (wanted !== undefined) shown = "";
      if (!shown) fill(content);
      refill(problem, failure(error, shown && h("p", {}, "The data below is out of date."), button("Retry", show)));
    }
    element.ariaBusy = "false";
  }

  if (everyMs) {
    const isSelected = () => getSelection()?.type === "Range" && getSelection()?.containsNode(content, true);
    const isPaused = () => document.hidden || element.ariaBusy === "true" || document.querySelector("dialog") || isSelected();
    const timer = setInterval(() => isPaused() || show(), everyMs);
    signal.addEventListener("abort", () => clearInterval(timer));
  }
  show();
  return { element, show };
}
