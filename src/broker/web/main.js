// Finds out who the user is, builds the frame, and shows the view that the address names.

/** @import { View } from "./lib/route.js" */
import { call, SESSION_ENDED } from "./lib/api.js";
import { fill, h } from "./lib/dom.js";
import { field, select } from "./lib/fields.js";
import { currentRoute, href } from "./lib/route.js";
import { announcements, badge, button, empty, failure, heading, note } from "./lib/widgets.js";
import { brokersView, brokerView, overviewView } from "./views/cluster.js";
import { costView } from "./views/cost.js";
import { forgetLag, groupsView, groupView } from "./views/groups.js";
import { linksView } from "./views/links.js";
import { loginForm } from "./views/login.js";
import { restoreView } from "./views/restore.js";
import { schemaView, subjectsView, subjectView } from "./views/schemas.js";
import { securityView } from "./views/security.js";
import { topicView } from "./views/topic.js";
import { topicsView } from "./views/topics.js";

/**
 * A section's link leads to its first view.
 * @type {{ label: string, views: Record<string, View>, needsCluster?: boolean }[]}
 */
const SECTIONS = [
  { label: "Overview", views: { overview: overviewView }, needsCluster: true },
  { label: "Brokers", views: { brokers: brokersView, broker: brokerView }, needsCluster: true },
  { label: "Topics", views: { topics: topicsView, topic: topicView } },
  { label: "Groups", views: { groups: groupsView, group: groupView } },
  { label: "Schemas", views: { subjects: subjectsView, subject: subjectView, schema: schemaView } },
  { label: "Security", views: { security: securityView } },
  { label: "Cost", views: { cost: costView }, needsCluster: true },
  { label: "Restore points", views: { restore: restoreView }, needsCluster: true },
  { label: "Links", views: { links: linksView }, needsCluster: true },
];

/** Aborts when the frame is replaced. */
let frame = new AbortController();

/** @type {(...content: Child[]) => void} */
function replaceFrame(...content) {
  frame.abort();
  frame = new AbortController();
  forgetLag();
  document.title = "Strandline";
  fill(document.body, content);
}

/** @type {() => HTMLElement} */
const brand = () =>
  h("div", { class: "brand" }, h("img", { src: new URL("icon.svg", import.meta.url).href, alt: "", width: 28, height: 28 }), "Strandline");

/** @type {(title: string, ...content: Child[]) => void} */
function showAlone(title, ...content) {
  replaceFrame(h("main", { class: "alone card stack" }, brand(), heading(title), content));
  document.querySelector("input")?.focus();
}

/** @type {(error: unknown) => void} */
const showFailure = (error) => showAlone("The console is not available", failure(error, button("Retry", start)));

/** @type {(session: Session) => void} */
const showLogin = (session) => showAlone("Log in", loginForm(session, start), session.user && button("Cancel", start));

/** @type {() => HTMLElement} */
function themeField() {
  const theme = select([
    ["", "System"],
    ["light", "Light"],
    ["dark", "Dark"],
  ]);
  const apply = () => (document.documentElement.dataset.theme = theme.value);
  theme.addEventListener("change", apply);
  try {
    theme.value = localStorage.getItem("theme") ?? "";
    theme.addEventListener("change", () => localStorage.setItem("theme", theme.value));
  } catch {
    // The browser forbids storage, so a choice lasts until the page is reloaded.
  }
  apply();
  return field("Theme", theme);
}

/** @type {(session: Session, user: User) => void} */
function showConsole(session, user) {
  const [nav, main] = [h("nav", { "aria-label": "Sections" }), h("main", { class: "stack" })];
  const focusTitle = () => main.querySelector("h1")?.focus();
  const account = user.has_session
    ? button("Log out", () => call("logout", {}).then(start, showFailure))
    : (session.takes_password || session.takes_token) && button("Log in", () => showLogin(session));
  const who = note(h("bdi", {}, user.principal), h("br"), `on broker ${user.broker} `, user.read_only && badge("read-only", "warn"));
  const footer = h("div", { class: "account" }, who, THEME, account);
  replaceFrame(h("header", {}, button("Skip to content", focusTitle, { class: "skip" }), brand(), nav, footer), main, announcements);
  let visit = new AbortController();

  const showView = () => {
    visit.abort();
    visit = new AbortController();
    const { view, parameters } = currentRoute();
    const name = view || (user.describes_cluster ? "overview" : "topics");
    const current = SECTIONS.find((section) => Object.hasOwn(section.views, name));
    const offered = SECTIONS.filter((section) => user.describes_cluster || !section.needsCluster);
    fill(
      nav,
      offered.map((section) =>
        h("a", { href: href(Object.keys(section.views)[0] ?? ""), "aria-current": section === current && "page" }, section.label),
      ),
    );
    const content = current?.views[name]?.(parameters, AbortSignal.any([frame.signal, visit.signal]), user);
    fill(main, content ?? [heading("Not found"), empty("The console has no such page", "Choose a section from the menu.")]);
    document.title = `${main.querySelector("h1")?.textContent} · Strandline`;
  };
  const onNavigation = () => {
    document.querySelector("dialog")?.close();
    showView();
    focusTitle();
  };
  addEventListener("hashchange", onNavigation, { signal: frame.signal });
  addEventListener(SESSION_ENDED, start, { signal: frame.signal, once: true });
  showView();
}

/** @type {() => Promise<void>} */
function start() {
  return call("session", {}).then((session) => (session.user ? showConsole(session, session.user) : showLogin(session)), showFailure);
}

const THEME = themeField();
start();
