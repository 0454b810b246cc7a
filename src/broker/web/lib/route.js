// The address of a view: #/VIEW?PARAMETERS. Names are parameters, so they may hold any character.

/** @typedef {Record<string, string | number>} RouteParameters */
/**
 * The signal aborts when the user leaves the view.
 * @typedef {(parameters: URLSearchParams, signal: AbortSignal, user: User) => Child} View
 */

/** @type {(view: string, parameters?: RouteParameters) => string} */
export function href(view, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value !== "");
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
  return `#/${view}${query.size ? "?" : ""}${query}`;
}

/** @type {() => { view: string, parameters: URLSearchParams }} */
export function currentRoute() {
  const [, view = "", query] = /^#\/([^?]*)(.*)$/.exec(location.hash) ?? [];
  return { view, parameters: new URLSearchParams(query) };
}

/**
 * Shows a view, also if it is the current one.
 * @type {(view: string, parameters?: RouteParameters) => void}
 */
export function navigate(view, parameters) {
  history.pushState(null, "", href(view, parameters));
  dispatchEvent(new Event("hashchange"));
}

/**
 * Puts a view's state into the address, for links and the back button.
 * @type {(changes: RouteParameters) => void}
 */
export function remember(changes) {
  const { view, parameters } = currentRoute();
  history.replaceState(null, "", href(view, { ...Object.fromEntries(parameters), ...changes }));
}
