// Form controls, and the parsing of their values.

/** @import { Attributes } from "./dom.js" */
import { h } from "./dom.js";
import { dateTime, TIME_ZONE } from "./format.js";

let lastId = 0;

/** @type {(label: string, control: HTMLElement, hint?: Child) => HTMLElement} */
export function field(label, control, hint) {
  control.id = `field-${++lastId}`;
  if (hint) control.setAttribute("aria-describedby", `${control.id}-hint`);
  return h(
    "div",
    { class: "field" },
    h("label", { for: control.id }, label),
    control,
    hint && h("small", { id: `${control.id}-hint` }, hint),
  );
}

/** Keeps the browser from changing the text, or sending it to a spelling service. */
const VERBATIM = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };

/** @type {(attributes?: Attributes) => HTMLInputElement} */
export const input = (attributes) => h("input", { ...VERBATIM, ...attributes });

/** @type {(rows: number) => HTMLTextAreaElement} */
export const textarea = (rows) => h("textarea", { ...VERBATIM, rows });

/**
 * Digits only: a number input would drop the comma of "1,5", and read "1.000" as 1.
 * @type {(attributes?: Attributes) => HTMLInputElement}
 */
export const integerInput = (attributes) =>
  input({ inputmode: "numeric", pattern: "\\s*\\d{1,15}\\s*", title: "Digits only", size: 9, ...attributes });

/** @type {(control: HTMLInputElement) => number | undefined} */
export const integerOf = (control) => (control.value.trim() ? Number(control.value) : undefined);

/**
 * Each option is a value and its label.
 * @type {(options: [string | number, string][], attributes?: Attributes) => HTMLSelectElement}
 */
export const select = (options, attributes) =>
  h(
    "select",
    attributes,
    options.map(([value, label]) => h("option", { value }, label)),
  );

/** @type {(attributes: Attributes, submit: () => unknown, ...children: Child[]) => HTMLFormElement} */
export function form(attributes, submit, ...children) {
  /** @type {EventListener} */
  const onsubmit = (event) => {
    event.preventDefault();
    submit();
  };
  return h("form", { ...attributes, onsubmit }, children);
}

/**
 * One NAME=VALUE on each line, without the spaces around either. The value keeps further equal signs.
 * @type {(text: string) => [string, string][]}
 */
export function parsePairs(text) {
  return text.split("\n").flatMap((line, index) => {
    const at = line.indexOf("=");
    if (!line.trim()) return [];
    if (at < 0 || !line.slice(0, at).trim()) throw new Error(`Line ${index + 1} is not NAME=VALUE: ${line}`);
    return [[line.slice(0, at).trim(), line.slice(at + 1).trim()]];
  });
}

/**
 * Chooses a place in a partition. `update` shows the input of the chosen kind.
 * @type {(label: string) => { fields: Child, kind: HTMLSelectElement, update: () => void, setTime: (ms: number) => void, read: () => Seek }}
 */
export function seekFields(label) {
  const offset = integerInput({ name: "offset", required: true });
  const time = input({ name: "time", type: "datetime-local", step: 1, required: true });
  const kind = select(
    [
      ["latest", "Newest"],
      ["earliest", "Oldest"],
      ["offset", "Offset"],
      ["time", "Time"],
    ],
    { name: "from", onchange: update },
  );
  const fields = [field(label, kind), field("Offset", offset), field(`Time (${TIME_ZONE})`, time)];

  /** @type {() => void} */
  function update() {
    for (const control of [offset, time]) {
      control.disabled = control.name !== kind.value;
      control.parentElement?.toggleAttribute("hidden", control.disabled);
    }
  }

  /** The control has no milliseconds, and cannot tell the two passes of an hour apart when the clocks go back. */
  let given = { value: "", ms: 0 };

  /** @type {(ms: number) => void} */
  function setTime(ms) {
    time.value = dateTime(ms).replace(" ", "T");
    given = { value: time.value, ms };
  }

  /** @type {() => Seek} */
  function read() {
    if (kind.value === "offset") return { offset: Number(offset.value) };
    if (kind.value === "time") return { time: time.value === given.value ? given.ms : new Date(time.value).getTime() };
    return kind.value === "earliest" ? "earliest" : "latest";
  }

  update();
  return { fields, kind, update, setTime, read };
}
