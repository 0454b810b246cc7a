// Numbers and times as text. A null is unknown, and never shows as 0.

const UNKNOWN = "–";
const INTEGER = new Intl.NumberFormat("en-US");
const ROUNDED = new Intl.NumberFormat("en-US", { maximumFractionDigits: 1 });
const DOLLARS = new Intl.NumberFormat("en-US", { style: "currency", currency: "USD" });

/** @type {[string, number][]} */
const TIME_UNITS = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
];

/** @type {(value: number | null) => string} */
export const count = (value) => (value === null ? UNKNOWN : INTEGER.format(value));

/** @type {(value: number, noun: string) => string} */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @type {(amount: number) => string} */
export const dollars = (amount) => (amount > 0 && amount < 0.01 ? "< $0.01" : DOLLARS.format(amount));

/** @type {(values: number[]) => number} */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @type {(bytes: number | null) => string} */
export function size(bytes) {
  if (bytes === null) return UNKNOWN;
  const power = Math.floor(Math.log2(Math.max(bytes, 1)) / 10);
  return `${ROUNDED.format(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** @type {(ms: number) => string} */
export function duration(ms) {
  const [unit, length] = TIME_UNITS.find(([, length]) => ms >= length) ?? ["ms", 1];
  return `${ROUNDED.format(ms / length)} ${unit}`;
}

export const TIME_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * In the browser's time zone. A producer may send any number, so one that is no date stays a number.
 * @type {(ms: number) => string}
 */
export function timestamp(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return ms < 0 || Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().replace("T", " ").replace("Z", "");
}

/** @type {(ms: number) => string} */
export const dateTime = (ms) => timestamp(ms).replace(/\.\d+$/, "");
