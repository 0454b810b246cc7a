// The settings of a topic or a broker, and the dialog that changes a topic's.

/** @import { Step } from "../lib/dialog.js" */
/** @import { Column } from "../lib/widgets.js" */
import { action } from "../lib/actions.js";
import { call } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { field, input } from "../lib/fields.js";
import { duration, size } from "../lib/format.js";
import { live } from "../lib/live.js";
import { announce, badge, empty, facts, table, warnings } from "../lib/widgets.js";

/** @type {(owner: SettingsOwner, signal: AbortSignal) => Child} */
export function settingsPanel(owner, signal) {
  const filter = input({ type: "search" });
  const list = live(signal, {
    load: (_, signal) => call("describe_settings", owner, signal),
    render: ({ settings, denial }, show) => {
      const rows = settings.filter(({ name }) => name.includes(filter.value.trim().toLowerCase()));
      rows.sort((a, b) => Number(a.source === "default") - Number(b.source === "default") || a.name.localeCompare(b.name));
      /** @type {Column<Setting>[]} */
      const columns = [
        ["Setting", ({ name, documentation }) => [name, h("small", {}, withCode(documentation))], "name"],
        ["Value", ({ name, value, sensitive }) => (sensitive ? badge("hidden") : shown(name, value)), "name"],
        ["Source", ({ source }) => badge(source, source === "default" ? undefined : "good")],
      ];
      if ("topic" in owner) {
        columns.push([
          "Change",
          (setting) => action("Edit", denial, () => edit(owner.topic, setting, show), { "aria-label": `Edit ${setting.name}` }),
        ]);
      }
      return rows.length ? table("Settings", rows, columns) : empty("No setting matches", "Try a shorter filter.");
    },
  });
  return [h("div", { class: "toolbar", oninput: () => list.show(0) }, field("Filter", filter)), list.element];
}

/** @type {(text: string | null) => Child} */
const withCode = (text) => text?.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

/**
 * The value as it is stored, and in a readable unit.
 * @type {(name: string, value: string | null) => Child}
 */
function shown(name, value) {
  if (!value) return badge(value === null ? "not set" : "empty");
  const [amount, unit] = [Number(value), name.endsWith(".ms") ? duration : name.endsWith(".bytes") && size];
  return [
    h("code", {}, value),
    unit && amount >= 1000 && Number.isSafeInteger(amount) && h("span", { class: "muted" }, ` (${unit(amount)})`),
  ];
}

/** @type {(topic: string, setting: Setting, done: () => void) => void} */
function edit(topic, { name, value, source, documentation }, done) {
  const text = input({ value: value ?? "" });
  const useDefault = input({ type: "checkbox", onchange: () => text.toggleAttribute("disabled") });
  const run = () => review({ topic, name, value: useDefault.checked ? null : text.value.trim() }, done);
  const body = [field("Value", text, withCode(documentation)), source === "topic" && field("Use the default", useDefault)];
  openDialog({ title: `Change ${name}`, body, action: { label: "Review", run } });
}

/** @type {(change: SettingChange, done: () => void) => Promise<Step>} */
async function review(change, done) {
  const { topic, name } = change;
  const preview = await call("preview_setting", change);
  const run = async () => {
    await call("change_setting", change);
    announce(`Changed ${name} of ${topic}.`);
    done();
  };
  return {
    title: `Change ${name} of ${topic}?`,
    body: [
      facts(["Now", shown(name, preview.before)], ["New", shown(name, preview.after)]),
      warnings([...preview.effects, ...preview.warnings]),
    ],
    action: { label: "Apply", destructive: preview.effects.length > 0, run },
  };
}
