// Measures the time from the navigation to the first painted data, with 10 000 partitions and an empty browser cache.

const { gzipSync } = require("node:zlib");
const { expect, test } = require("./fixtures.cjs");

const ROUNDS = 5;

/** Runs in the page. */
function timeUntil(selector) {
  window.painted = new Promise((resolve) => {
    const look = () => requestAnimationFrame(document.querySelector(selector) ? () => resolve(performance.now()) : look);
    look();
  });
}

test("first views with 10 000 partitions", async ({ browser, ownBroker }) => {
  const broker = await ownBroker.start();
  for (let number = 0; number < 100; number++) broker.tool("topics", `--create --topic small-${number} --partitions 50`);
  broker.tool("topics", "--create --topic large --partitions 5000");
  broker.produce(
    "large",
    Array.from({ length: 20_000 }, (_, id) => `${id}\tvalue`),
  );
  broker.commit("readers", "large", 1);
  const assets = new Map();
  for (const [route, selector] of [
    ["overview", "main:has(.stats) [aria-label=Topics] td"],
    ["topics", "td"],
    ["topic?name=large", "main > :not([hidden]) .bar"],
    ["topic?name=large&tab=records", "td"],
    ["group?id=readers", "td"],
  ]) {
    const times = [];
    for (let round = 0; round < ROUNDS; round++) {
      const page = await browser.newPage();
      const responses = [];
      page.on("response", (response) => response.url().includes("/api/") || responses.push(response));
      await page.addInitScript(timeUntil, selector);
      await page.goto(`${broker.url}#/${route}`);
      times.push(Math.round(await page.evaluate(() => window.painted)));
      await expect(page.locator(".notice")).toHaveCount(0);
      for (const response of responses) assets.set(response.url(), await response.body());
      await page.close();
    }
    times.sort((a, b) => a - b);
    console.log(`${route}: ${times[ROUNDS >> 1]} ms (${times[0]}–${times.at(-1)})`);
  }
  const kilobytes = (encode) => Math.round([...assets.values()].reduce((sum, body) => sum + encode(body).length, 0) / 1000);
  console.log(`assets: ${kilobytes((body) => body)} kB as served, ${kilobytes(gzipSync)} kB with gzip`);
});
