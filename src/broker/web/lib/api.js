// Calls the broker's operations.

/** The event on `window` after the broker has rejected the session. */
export const SESSION_ENDED = "session-ended";

/** Relative to this file, because a proxy may serve the console under any path. */
const API = new URL("../../api/", import.meta.url);
/** Longer than the largest budget of a search. */
const TIMEOUT_MS = 75_000;
/** These operations copy records, and the broker limits their time. */
const LONG_OPERATIONS = ["take_restore_point", "clone_topic", "undelete_topic"];

/**
 * @template {keyof Operations} Name
 * @param {Name} operation
 * @param {Operations[Name][0]} parameters
 * @param {AbortSignal} [signal]
 * @returns {Promise<Operations[Name][1]>}
 */
export async function call(operation, parameters, signal) {
  const deadline = LONG_OPERATIONS.includes(operation) ? undefined : AbortSignal.timeout(TIMEOUT_MS);
  let response, body;
  try {
    response = await fetch(new URL(operation, API), {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(parameters),
      signal: AbortSignal.any([signal, deadline].filter((one) => one !== undefined)),
    });
    body = await response.json();
  } catch (cause) {
    throw new Error(response ? `The response is unreadable (HTTP ${response.status}).` : "The broker does not respond.", { cause });
  }
  if (response.status === 401 && operation !== "login") dispatchEvent(new Event(SESSION_ENDED));
  if (!response.ok) throw new Error(body.reason || `The broker responded with HTTP ${response.status}.`);
  return body;
}
