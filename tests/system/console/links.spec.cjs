// Links in other time zones, and the console behind nginx.

const fs = require("node:fs");
const { expect, flow, test } = require("./fixtures.cjs");
const { startNginx } = require("./servers.cjs");

test("a link with a time asks for the same records in every time zone", async ({ browser, broker }) => {
  /** Returns the time that the page has searched for, and its address after another search. */
  const visit = async (timezoneId, address) => {
    const page = await browser.newPage({ timezoneId });
    const [first] = await Promise.all([page.waitForRequest("**/search"), page.goto(address)]);
    const [second] = await Promise.all([page.waitForRequest("**/search"), page.getByRole("button", { name: "Search" }).click()]);
    expect(second.postDataJSON().from).toEqual(first.postDataJSON().from);
    const result = [first.postDataJSON().from.time, page.url()];
    await page.close();
    return result;
  };
  for (const [time, expected] of [
    ["2026-01-01T12:00", "2026-01-01T12:00:00Z"],
    ["2026-01-01T12:00:00.250+05:30", "2026-01-01T06:30:00.250Z"],
    ["1767268800000", "2026-01-01T12:00:00Z"],
    // Berlin's clocks show 02:30 for the second time.
    ["2026-10-25T01:30Z", "2026-10-25T01:30:00Z"],
  ]) {
    const [inBerlin, shared] = await visit("Europe/Berlin", `${broker.url}#/topic?name=orders&tab=records&from=time&time=${time}`);
    const [inNewYork] = await visit("America/New_York", shared);
    expect([inBerlin, inNewYork]).toEqual(Array(2).fill(Date.parse(expected)));
  }
});

test("a typed time is shared as UTC, and an unreadable one is an error", async ({ page, ui, broker }) => {
  await ui.open(broker, "topic?name=orders&tab=records&offset=abc");
  await ui.sees("The link's offset is not a whole number");
  await ui.open(broker, "topic?name=orders&tab=records&time=2026-02-30T12:00Z");
  await ui.sees("The link's time 2026-02-30T12:00Z is not a time");
  await ui.open(broker, "topic?name=orders&tab=records&from=time&time=yesterday");
  await ui.sees("The link's time yesterday is not a time");
  await page.getByLabel(/^Time \(/).fill("2026-01-01T12:00");
  await ui.click("Search");
  await expect(page).toHaveURL(/time=2026-01-01T06%3A30%3A00.000Z/);
});

flow("a user logs in and searches behind nginx, under any path", async ({ page, ui, cluster, role }) => {
  const topic = `proxied-${role}`;
  cluster.produce(topic, ["k\tthrough the proxy"]);
  const upstream = cluster.url.replace("/console", "");
  const manual = /```nginx\n([^`]*)```/.exec(fs.readFileSync(`${__dirname}/../../../docs/CONSOLE.md`, "utf8"))[1];
  const recipe = manual.replaceAll("http://127.0.0.1:9644", upstream);
  const headers = "proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;";
  for (const [locations, path] of [
    [recipe, "/kafka/"],
    [recipe, "/kafka"],
    [`location /console/ { proxy_pass ${upstream}; ${headers} }`, "/console/"],
    [`location /console { proxy_pass ${upstream}; ${headers} }`, "/console"],
    [`location /a/b/console { proxy_pass ${upstream}/console; ${headers} }`, "/a/b/console"],
  ]) {
    const nginx = await startNginx(locations);
    try {
      await page.context().clearCookies();
      await ui.logIn({ url: nginx.url + path, addUser: cluster.addUser.bind(cluster) }, `topic?name=${topic}&tab=records`, [
        `Read --topic ${topic}`,
      ]);
      await ui.sees("through the proxy");
      expect(await page.locator(".brand img").evaluate((icon) => icon.decode().then(() => icon.naturalWidth))).toBeGreaterThan(0);
      expect(await page.context().cookies()).toMatchObject([{ path: `${path.replace(/\/$/, "")}/api` }]);
      await ui.inspect("proxied");
      for (const outside of ["/metrics", `${path}/%2e%2e/metrics`]) expect((await fetch(nginx.url + outside)).status).toBe(404);
      await ui.click("Log out");
      await ui.sees("Use your Kafka credentials");
    } finally {
      await nginx.stop();
    }
  }
});
