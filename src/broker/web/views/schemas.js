// The subjects of the schema registry, the versions of one subject, and their differences.

/** @import { View } from "../lib/route.js" */
import { call } from "../lib/api.js";
import { indentJson } from "../lib/bytes.js";
import { diffLines } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { field, input, select } from "../lib/fields.js";
import { live } from "../lib/live.js";
import { href, navigate, remember } from "../lib/route.js";
import { badge, empty, facts, heading, note, pager, scrollable, table, topicLink } from "../lib/widgets.js";

/** @type {(name: string, version?: number) => HTMLElement} */
const subjectLink = (name, version) => h("a", { href: href("subject", { name, version: version ?? "" }) }, h("bdi", {}, name));

/** @type {View} */
export function subjectsView(parameters, signal) {
  const filter = input({ type: "search", value: parameters.get("filter") ?? "" });
  const list = live(signal, {
    load: (page, signal) => call("list_subjects", { filter: filter.value, page }, signal),
    render: ({ has_registry, subjects, paging }, show) => {
      if (!has_registry) return empty("No schema registry", "Set strandline.registry.listener, or strandline.console.schema.registry.url.");
      if (!subjects.length)
        return empty(filter.value ? "No subject matches" : "No subjects", "The list has the subjects whose topics you may describe.");
      return [
        table("Subjects", subjects, [
          ["Subject", ({ subject }) => subjectLink(subject), "name"],
          ["Topic", ({ topic }) => topic !== null && topicLink(topic), "name"],
        ]),
        pager(paging, show),
      ];
    },
  });
  const oninput = () => {
    remember({ filter: filter.value });
    list.show(0);
  };
  return [heading("Schemas"), h("div", { class: "toolbar", oninput }, field("Filter", filter)), list.element];
}

/** @type {View} */
export function subjectView(parameters, signal) {
  const name = parameters.get("name") ?? "";
  const [version, against] = ["version", "against"].map((key) => Number(parameters.get(key)) || undefined);
  const details = live(signal, {
    load: (_, signal) => call("describe_subject", { subject: name, version, against }, signal),
    render: (subject) => subjectDetails(name, subject),
  });
  return [heading(name || "Subject"), details.element];
}

/** @type {(name: string, subject: Subject) => Child} */
function subjectDetails(name, { topic, versions, live_versions, compatibility, schema, against }) {
  const isLive = new Set(live_versions);
  /** @type {[number, string][]} */
  const options = versions.toReversed().map((number) => [number, isLive.has(number) ? String(number) : `${number} (deleted)`]);
  const version = select(options, { onchange: () => navigate("subject", { name, version: version.value }) });
  const other = select([["", "Choose"], ...options], {
    onchange: () => navigate("subject", { name, version: version.value, against: other.value }),
  });
  version.value = String(schema.version);
  other.value = String(against?.version ?? "");
  return [
    h("div", { class: "toolbar" }, field("Version", version), versions.length > 1 && field("Compare with", other)),
    facts(
      ["Schema id", [schema.id, " ", !isLive.has(schema.version) && badge("deleted", "warn")]],
      ["Type", schema.type],
      ["Compatibility", compatibility],
      ["Topic", topic && topicLink(topic)],
    ),
    scrollable("Schema", h("pre", {}, textOf(schema))),
    schema.references.length > 0 &&
      table("References", schema.references, [
        ["Reference", (reference) => reference.name, "name"],
        ["Subject", (reference) => subjectLink(reference.subject, reference.version), "name"],
        ["Version", (reference) => reference.version, "number"],
      ]),
    against && differences(against, schema),
  ];
}

/** @type {(schema: SchemaVersion) => string} */
const textOf = ({ type, text }) => (type === "PROTOBUF" ? text : (indentJson(text) ?? text));

/** @type {(schema: SchemaVersion) => string[]} */
const linesOf = (schema) => [
  ...schema.references.map(({ name, subject, version }) => `reference ${name}: ${subject}, version ${version}`),
  ...textOf(schema).split(/\r?\n/),
];

/** @type {(before: SchemaVersion, after: SchemaVersion) => Child} */
function differences(before, after) {
  const title = `Changes from version ${before.version} to version ${after.version}`;
  const lines = diffLines(linesOf(before), linesOf(after));
  const shown = lines.map(([mark, line]) => h(mark === "+" ? "ins" : mark === "-" ? "del" : "span", {}, `${mark} ${line}\n`));
  const hasChanges = lines.some(([mark]) => mark !== " ");
  return [h("h2", {}, title), hasChanges ? scrollable(title, h("pre", { class: "diff" }, shown)) : note("The texts are the same.")];
}

/**
 * The schema of a record, under the first subject that has it.
 * @type {View}
 */
export function schemaView(parameters, signal) {
  const id = parameters.get("id") ?? "";
  const details = live(signal, {
    load: async (_, signal) => {
      const { versions } = await call("describe_schema", { id, subject: parameters.get("subject") ?? "" }, signal);
      const [first] = versions;
      return { versions, subject: first && (await call("describe_subject", { subject: first.subject, version: first.version }, signal)) };
    },
    render: ({ versions, subject }) =>
      subject && versions[0]
        ? [
            table("Subjects", versions, [
              ["Subject", (one) => subjectLink(one.subject, one.version), "name"],
              ["Version", (one) => one.version, "number"],
            ]),
            subjectDetails(versions[0].subject, subject),
          ]
        : empty("No subject has this schema", "You see the subjects whose topics you may describe."),
  });
  return [heading(`Schema ${id}`), details.element];
}
