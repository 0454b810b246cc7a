// Brokers for the tests, short names for controls, and the checks that hold for every page.

const { AxeBuilder } = require("@axe-core/playwright");
const { expect, test: base } = require("@playwright/test");
const { Broker } = require("./broker.cjs");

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

  ui: async ({ page }, use) => {
    const faults = [];
    page.on("pageerror", (error) => faults.push(error.stack));
    page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && faults.push(message.text()));
    page.on("request", (request) => new URL(request.url()).hostname === "127.0.0.1" || faults.push(request.url()));
    const scope = page.locator("dialog, body:not(:has(dialog))");
    const field = (label) => scope.getByLabel(label, { exact: true }).and(page.locator("input, select, textarea"));
    const button = (name) => scope.getByRole("button", { name, exact: true });
    await use({
      field,
      button,
      open: (broker, route) => page.goto(`${broker.url}#/${route}`),
      click: (name) => button(name).click(),
      follow: (name) => scope.getByRole("link", { name, exact: true }).first().click(),
      sees: (text) => expect(scope).toContainText(text, { useInnerText: true }),
      rows: (label) => scope.getByRole("group", { name: label, exact: true }).locator("tbody tr"),
      async enter(values) {
        for (const [label, value] of Object.entries(values)) {
          if (value === true) await field(label).check();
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

module.exports = { expect, test };
