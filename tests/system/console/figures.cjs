// Measures the time from the navigation to the first painted data, with 10 000 partitions and an empty browser cache,
// and the time of a filtered search beside that of a consumer.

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

test("a filtered search of 1 GB of remote JSON, beside a consumer", async ({ ownBroker }) => {
  // Without a cache, every round reads the store.
  const broker = await ownBroker.start("--override", "strandline.remote.cache.bytes=0");
  broker.tool(
    "topics",
    "--create --topic events --partitions 6 --config segment.bytes=16777216 --config segment.ms=5000 --config local.retention.ms=1",
  );
  // One record in ten has an escape.
  const event = (id) =>
    JSON.stringify({
      id,
      status: ["paid", "packed", "shipped"][id % 3],
      customer: { name: `${id % 10 ? "Miller" : "M_ller"} ${id % 9973}`, email: `customer-${id % 9973}@example.com` },
      items: Array.from({ length: 9 }, (_, item) => ({
        sku: `sku-${(id * 31 + item) % 997}`,
        quantity: 1 + item,
        cents: (id * 37) % 9000,
      })),
    }).replace("_", "\\u00fc");
  let records = 0;
  for (let bytes = 0; bytes < 1e9;) {
    const lines = Array.from({ length: 100_000 }, () => `${records}\t${event(records++)}`);
    bytes += lines.reduce((sum, line) => sum + line.length, 0);
    broker.produce("events", lines);
  }
  await expect.poll(() => broker.offsets("events", "earliest-local"), { timeout: 120_000 }).toEqual(broker.offsets("events", "latest"));

  const search = async (filter, matches) => {
    const request = { topic: "events", direction: "forward", filter, limit: 500, max_bytes: 2 ** 30, max_seconds: 60 };
    const found = { records: [], scanned: 0 };
    while (request.ranges?.length !== 0) {
      const init = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(request) };
      const page = await (await fetch(`${broker.url}/api/search`, init)).json();
      found.records.push(...page.records);
      found.scanned += page.scanned_records;
      request.ranges = page.ranges;
    }
    expect([found.scanned, found.records.length]).toEqual([records, matches]);
  };
  const rare = Math.ceil(records / 99_730);
  const rows = {
    consumer: () =>
      expect(
        broker.tool("consumer-perf-test", `--topic events --num-records ${records} --command-property group.protocol=consumer`),
      ).toContain(` ${records},`),
    text: () => search({ pattern: '"name": "Müller 0"' }, rare),
    "field equals": () => search({ path: "customer.name", comparison: "equals", pattern: "Müller 0" }, rare),
    "field is greater": () => search({ path: "id", comparison: "greater", pattern: String(records - 4) }, 3),
    "regular expression": () => search({ pattern: 'M[üu]ller 0"', regex: true }, rare),
  };
  const times = Object.fromEntries(Object.keys(rows).map((name) => [name, []]));
  for (let round = 0; round < ROUNDS; round++) {
    for (const [name, run] of Object.entries(rows)) {
      const start = performance.now();
      await run();
      times[name].push(Math.round(performance.now() - start));
    }
  }
  const median = (name) => times[name].sort((a, b) => a - b)[ROUNDS >> 1];
  for (const name of Object.keys(rows))
    console.log(`${name}: ${median(name)} ms (${times[name]}), ${(median(name) / median("consumer")).toFixed(2)} ×`);
});
