// Accessibility and layout of every view, the keyboard, and the empty and error states.

const { expect, test } = require("./fixtures.cjs");

for (const width of [1360, 390]) {
  for (const colorScheme of ["light", "dark"]) {
    test(`views at ${width} ${colorScheme}`, async ({ page, ui, broker }) => {
      await page.setViewportSize({ width, height: 850 });
      await page.emulateMedia({ colorScheme });
      for (const [name, route, text, action] of [
        ["overview", "", "1 of 1"],
        ["brokers", "brokers", "Active controller"],
        ["broker", "broker?id=1", "log.dirs", () => ui.enter({ Filter: "remote.store" })],
        ["topics", "topics", "90,000"],
        ["create", "topics?filter=o", "orders", () => ui.click("Create topic")],
        ["partitions", "topic?name=orders", "Partition 4", () => page.getByText("Partition 1", { exact: true }).click()],
        ["records", "topic?name=orders&tab=records", "Showing 50 records"],
        ["record", "topic?name=orders&tab=records&from=earliest&partition=0", "Showing 50", () => ui.click("Partition 0, offset 1")],
        ["traffic", "topic?name=orders&tab=traffic", "Remote reads"],
        ["quotas", "security?tab=quotas", "No quotas", () => ui.click("Set quota")],
        ["settings", "topic?name=orders&tab=settings", "(30 d)"],
        ["delete", "topic?name=orders&tab=cost", "Per month", () => ui.click("Delete")],
        ["groups", "groups", "backfill"],
        ["group", "group?id=backfill", "77,500"],
        ["cost", "cost", "orders"],
        ["links", "links", "No links"],
        ["restore", "restore", "Last before"],
      ]) {
        await ui.open(broker, route);
        await ui.sees(text);
        await action?.();
        await ui.inspect(name);
      }
    });
  }
}

test("the keyboard alone creates a topic, and a refresh keeps the focus", async ({ page, ui, broker }) => {
  const { keyboard } = page;
  const tabTo = async (target) => {
    for (let presses = 0; presses < 30 && !(await target.evaluate((one) => one === document.activeElement)); presses++)
      await keyboard.press("Tab");
    await expect(target).toBeFocused();
    await keyboard.press("Enter");
  };
  await ui.open(broker, "");
  await tabTo(page.getByRole("link", { name: "Topics" }));
  await expect(page.getByRole("heading", { name: "Topics", exact: true })).toBeFocused();
  await tabTo(ui.button("Create topic"));
  await keyboard.press("Escape");
  await expect(ui.button("Create topic")).toBeFocused();
  await keyboard.press("Enter");
  await keyboard.type("typed\n");
  await tabTo(page.locator("summary"));
  await ui.sees("The partition is empty");
  broker.produce("typed", ["k\tv"]);
  await ui.sees("Not yet uploaded: 0 to 0");
  await expect(page.locator("summary")).toBeFocused();
});

test("a chosen theme outlasts a reload", async ({ page, ui, broker }) => {
  await ui.open(broker, "");
  await ui.enter({ Theme: "Dark" });
  await page.reload();
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("empty lists, missing things and a broker that is down are explained", async ({ ui, ownBroker }) => {
  await ownBroker.start();
  for (const [name, route, text] of [
    ["no-topics", "topics", "No topics"],
    ["no-groups", "groups", "No groups"],
    ["no-cost", "cost", "No topics"],
    ["no-topic", "topic?name=missing", "topic missing does not exist"],
    ["no-group", "group?id=%25%3F", "group %? does not exist"],
    ["no-broker", "broker?id=9", "broker 9 is not registered"],
    ["no-authorizer", "security", "this cluster has no authorizer"],
    ["no-page", "constructor", "no such page"],
    ["new-cluster", "overview", "healthy"],
  ]) {
    await ui.open(ownBroker, route);
    await ui.sees(text);
    await ui.inspect(name);
  }
  await ownBroker.stop();
  await ui.sees(/does not respond.\s+The data below is out of date/);
  await ui.inspect("down");
});

test("the assets are small, and the page cannot parse HTML", async ({ page, ui, broker }) => {
  await ui.open(broker, "");
  await ui.sees("healthy");
  const sizes = await page.evaluate(() =>
    performance
      .getEntries()
      .filter(({ name }) => name.includes("/assets/"))
      .map((entry) => entry.encodedBodySize),
  );
  expect(sizes.length).toBeGreaterThan(1);
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(300_000);
  page.removeAllListeners("console");
  await expect(page.evaluate(() => (document.body.innerHTML = "<b>"))).rejects.toThrow("TrustedHTML");
});
