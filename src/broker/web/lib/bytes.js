// The bytes of keys, values and headers as JSON, text or hex, and back.

import { h } from "./dom.js";

const HEX_ROW_BYTES = 16;
const MAX_INDENT = 40;

/** @type {(excerpt: Excerpt) => Uint8Array<ArrayBuffer>} */
export const bytesOf = (excerpt) => Uint8Array.from(atob(excerpt.base64), (character) => character.charCodeAt(0));

/** @type {(excerpt: Excerpt | null) => boolean} */
export const isTruncated = (excerpt) => excerpt !== null && atob(excerpt.base64).length < excerpt.size;

/** @type {(record: KafkaRecord) => boolean} */
export function isPartial({ key, value, headers, header_count }) {
  return headers.length < header_count || [key, value, ...headers.flat()].some((one) => isTruncated(one) || one?.decoded?.is_truncated);
}

/** @type {(bytes: Uint8Array) => string} */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** @type {(bytes: Uint8Array) => string} */
export const lossyText = (bytes) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);

/**
 * Null unless the bytes are printable UTF-8. Truncation may have split the last character.
 * @type {(excerpt: Excerpt) => string | null}
 */
export function textOf(excerpt) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(excerpt), { stream: isTruncated(excerpt) });
    return /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** @type {(bytes: Uint8Array) => string} */
export function hexDump(bytes) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += HEX_ROW_BYTES) {
    const row = bytes.subarray(at, at + HEX_ROW_BYTES);
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    rows.push(`${at.toString(16).padStart(8, "0")}  ${hex(row).padEnd(HEX_ROW_BYTES * 3)} ${ascii}`);
  }
  return rows.join("\n");
}

/**
 * Replaces the escapes that JSON does not demand, as the broker's filter does. The text may be truncated.
 * @type {(text: string) => string}
 */
export function unescapeJson(text) {
  if (!/^\s*[[{"]/.test(text)) return text;
  return text.replace(/((?:\\u[0-9a-fA-F]{4})+|\\\/)|\\./g, (escape, isOptional) =>
    isOptional ? JSON.stringify(JSON.parse(`"${escape}"`)).slice(1, -1) : escape,
  );
}

/** @type {(text: string) => boolean} */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Changes only white space and escapes: parsed values would lose large numbers, duplicate keys and the order of keys.
 * Null if the text is not JSON.
 * @type {(text: string) => string | null}
 */
export function indentJson(text) {
  if (!isJson(text)) return null;
  let depth = 0;
  /** @type {(change: number) => string} */
  const newLine = (change) => `\n${"  ".repeat(Math.min((depth += change), MAX_INDENT))}`;
  return unescapeJson(text).replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token.trim();
  });
}

/** @type {(text: string, encoding: string) => string} */
export function toBase64(text, encoding) {
  const bytes = encoding === "hex" ? parseHex(text) : new TextEncoder().encode(text);
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** @type {(text: string) => Uint8Array} */
function parseHex(text) {
  if (text.replace(/[0-9a-f]{2}|\s/gi, "")) throw new Error("Hex needs two digits for each byte, such as 00 ff.");
  return Uint8Array.from(text.match(/\S\S/g) ?? [], (pair) => parseInt(pair, 16));
}

/** @type {(name: string, parts: BlobPart[]) => void} */
export function download(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}
