// Brokers for the tests, short names for controls, and the checks that hold for every page.

const { AxeBuilder } = require("@axe-core/playwright");
const { expect, test: base } = require("@playwright/test");
const { Broker } = require("./broker.cjs");
const { Cluster, startRegistry } = require("./servers.cjs");

const MAX_KEY_PRESSES = 400;
let lastUser = 0;

async function tabTo(page, target) {
  await expect(target).toBeVisible();
  const side = (one) =>
    one === document.activeElement ? 0 : one.compareDocumentPosition(document.activeElement) & Node.DOCUMENT_POSITION_FOLLOWING ? -1 : 1;
  for (let presses = 0, way; presses < MAX_KEY_PRESSES && (way = await target.evaluate(side)); presses++)
    await page.keyboard.press(way > 0 ? "Tab" : "Shift+Tab");
  await expect(target).toBeFocused();
}

/** Gives a control its value with the keyboard alone. */
async function type(page, control, value) {
  await tabTo(page, control);
  const { keyboard } = page;
  if (value === true) return keyboard.press("Space");
  const index = await control.evaluate((one, label) => one.options && [...one.options].findIndex(({ text }) => text === label), value);
  if (index === undefined) {
    await keyboard.press("Control+a");
    return value ? keyboard.type(value) : keyboard.press("Delete");
  }
  expect(index, value).not.toBe(-1);
  for (const key of ["Home", ...Array(index).fill("ArrowDown")]) await keyboard.press(key);
}

/* eslint-disable no-empty-pattern -- Playwright reads a fixture's dependencies from the pattern. */
const test = base.extend({
  /** Shared by all tests. Only `orders` is filled, and no test changes it. */
  broker: [
    async ({}, use) => {
      const broker = new Broker();
      try {
        await (await broker.start()).fillOrders();
        await use(broker);
      } finally {
        await broker.stop();
      }
    },
    { scope: "worker" },
  ],

  /** For one test, which starts it. */
  ownBroker: async ({}, use) => {
    const broker = new Broker();
    await use(broker);
    await broker.stop();
  },

  registry: [
    async ({}, use) => {
      const registry = await startRegistry();
      await use(registry);
      await registry.stop();
    },
    { scope: "worker", timeout: 180_000 },
  ],

  /** Shared by all tests. Broker 2 has no registry that responds, and the console of broker 3 is read-only. */
  cluster: [
    async ({ registry }, use) => {
      const cluster = new Cluster();
      const url = (id) => `strandline.console.schema.registry.url=${id === 2 ? "http://127.0.0.1:1" : registry.url}`;
      try {
        await use(await cluster.start((id) => [url(id), `strandline.console.read.only=${id === 3}`]));
      } finally {
        await cluster.stop();
      }
    },
    { scope: "worker", timeout: 180_000 },
  ],

  ownCluster: async ({}, use) => {
    const cluster = new Cluster();
    await use(cluster);
    await cluster.stop();
  },

  /** `admin`, or `least` for a user with only the ACLs that the test names. Such a test does not use the mouse. */
  role: [undefined, { option: true }],

  ui: async ({ page, role }, use) => {
    const faults = [];
    page.on("pageerror", (error) => faults.push(error.stack));
    page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && faults.push(message.text()));
    page.on("request", (request) => new URL(request.url()).hostname === "127.0.0.1" || faults.push(request.url()));
    const scope = page.locator("dialog, body:not(:has(dialog))");
    const field = (label) => scope.getByLabel(label, { exact: true }).and(page.locator("input, select, textarea"));
    const button = (name) => scope.getByRole("button", { name, exact: true });
    const press = (target) => (role ? tabTo(page, target).then(() => page.keyboard.press("Enter")) : target.click());
    await use({
      press,
      /** Opens a route as the test's role, and returns the user's name. */
      async logIn(cluster, route, acls) {
        const name = role === "admin" ? role : `user-${process.pid}-${++lastUser}`;
        if (name !== "admin") cluster.addUser(name, acls);
        await this.open(cluster, route);
        await this.enter({ User: name, Password: name });
        await this.click("Log in");
        await this.sees(`User:${name}`);
        return name;
      },
      /** The button is disabled, and gives its reason to the keyboard too. */
      async isDenied(name, reason) {
        await expect(button(name)).toBeDisabled();
        await expect(button(name)).toHaveAccessibleDescription(reason);
        await this.click(name);
        await expect(page.locator(".announcements")).toContainText(reason);
      },
      field,
      button,
      open: (broker, route) => page.goto(`${broker.url}#/${route}`),
      click: (name) => press(button(name)),
      follow: (name) => press(scope.getByRole("link", { name, exact: true }).first()),
      sees: (text) => expect(scope).toContainText(text, { useInnerText: true }),
      rows: (label) => scope.getByRole("group", { name: label, exact: true }).locator("tbody tr"),
      async enter(values) {
        for (const [label, value] of Object.entries(values)) {
          if (role) await type(page, field(label), value);
          else if (value === true) await field(label).check();
          else if (await field(label).evaluate((control) => control.tagName === "SELECT"))
            await field(label).selectOption({ label: value });
          else await field(label).fill(value);
        }
      },
      /** Runs axe, checks that nothing overflows sideways, and saves a screenshot. */
      async inspect(name) {
        await expect(page.getByText("Loading…")).toHaveCount(0);
        await page.screenshot({ path: test.info().outputPath(`${name}.png`) });
        const { violations } = await new AxeBuilder({ page }).setLegacyMode().options({ preload: false }).analyze();
        expect.soft(violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)).toEqual([]);
        const overflows = await page.locator("html, dialog").evaluateAll((all) => all.some((one) => one.scrollWidth > one.clientWidth));
        expect.soft(overflows, `${name} overflows`).toBe(false);
      },
    });
    expect(faults).toEqual([]);
  },
});

/** Declares a test once for each role. */
function flow(title, body) {
  for (const role of ["admin", "least"]) {
    test.describe(role, () => {
      test.use({ role });
      test(title, body);
    });
  }
}

module.exports = { expect, flow, test };
