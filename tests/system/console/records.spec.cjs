// The record browser, and producing.

const fs = require("node:fs");
const { expect, test } = require("./fixtures.cjs");

test("a search seeks by offset and time, filters remote records, and continues after its budget", async ({ page, ui, broker }) => {
  const offsets = ui.rows("Records").getByRole("button");
  await ui.open(broker, "topic?name=orders&tab=records&partition=0");
  const [end] = broker.offsets("orders", "latest");
  await ui.click("Continue");
  await expect(offsets).toHaveText(Array.from({ length: 100 }, (_, index) => String(end - 1 - index)));

  await ui.enter({ "Start at": "Offset", Offset: "1234" });
  await ui.click("Search");
  await page.reload();
  await expect(offsets.first()).toHaveText("1234");
  const minute = (await ui.rows("Records").first().locator("td").nth(2).textContent()).slice(0, 16).replace(" ", "T");
  await ui.enter({ "Start at": "Time" });
  await page.getByLabel(/^Time \(/).fill(minute);
  await ui.click("Search");
  await expect(offsets.first()).toHaveText(String(broker.offsets("orders", Date.parse(`${minute}+05:30`))[0]));

  await page.getByText("Options and budget").click();
  await ui.enter({ "Start at": "Oldest", Partition: "", Filter: '"ID":4000,', "Byte budget": "1 MiB" });
  await ui.click("Search");
  await ui.sees(/Showing 0 records.*byte budget is used up/);
  await expect(async () => {
    await ui.click("Continue");
    await expect(ui.rows("Records")).toHaveText([/"id":4000,/], { timeout: 1000 });
  }).toPass({ timeout: 30_000 });
  await ui.enter({ Filter: "(", "Regular expression": true });
  await ui.click("Search");
  await ui.sees("unclosed group");
});

test("the live tail shows only new records that match, until it is stopped", async ({ ui, broker }) => {
  broker.produce("tailed", ["k\twanted old"]);
  await ui.open(broker, "topic?name=tailed&tab=records");
  await ui.enter({ Filter: "wanted" });
  await ui.click("Live tail");
  await ui.sees("Waiting for records");
  broker.produce("tailed", ["k\twanted 1", "k\tother"]);
  await ui.sees("wanted 1");
  broker.produce("tailed", ["k\twanted 2"]);
  await expect(ui.rows("Records")).toHaveText([/wanted 2/, /wanted 1/]);
  await ui.click("Live tail");
  await ui.sees("stopped");
});

test("keys, values, headers and names stay text", async ({ page, ui, broker }) => {
  const markup = "<img src=x onerror=alert(1)> &amp; ../?#é";
  const value = '{"n":12345678901234567890,"n":1.10,"s":"a, \\"b\\": [ ]","e":{}}';
  broker.tool("topics", "--create --topic texts");
  await ui.open(broker, "topic?name=texts");
  await ui.click("Produce record");
  await ui.enter({ Key: markup, Value: value, Headers: `h = ${markup}` });
  await ui.inspect("produce");
  await ui.click("Produce");
  await ui.click("Partition 0, offset 0");
  await expect(ui.rows("Headers")).toHaveText(`h${markup}`);
  expect(await page.locator("pre").allTextContents()).toEqual([
    markup,
    '{\n  "n": 12345678901234567890,\n  "n": 1.10,\n  "s": "a, \\"b\\": [ ]",\n  "e": {}\n}',
  ]);
  await ui.enter({ "Value as": "Hex" });
  await ui.sees("7b 22 6e 22");
  expect(broker.consume("texts", 1)).toBe(`${markup}\t${value}\n`);

  broker.commit(markup, "texts", 0);
  await ui.open(broker, "groups");
  await ui.follow(markup);
  await expect(ui.rows("Offsets")).toHaveText([/texts/]);
  await expect(page.locator("h1")).toHaveText(markup);
  await expect(page.locator("main img")).toHaveCount(0);
});

test("binary, large and null values are produced and read whole", async ({ page, ui, broker }) => {
  const large = `${"é".repeat(100_000)} end`;
  broker.produce("kinds", [`k\t${large}`]);
  await ui.open(broker, "topic?name=kinds&tab=records");
  await ui.click("Partition 0, offset 0");
  const [download] = await Promise.all([page.waitForEvent("download"), ui.click("Download 195.3 KiB")]);
  expect(fs.readFileSync(await download.path(), "utf8")).toBe(large);
  await ui.click("Close");

  await ui.click("Produce record");
  await ui.enter({ Value: "0 0f", "Value encoding": "Hex" });
  await ui.click("Produce");
  await ui.sees("two digits");
  await ui.enter({ Value: "00FF 80" });
  await ui.click("Produce");
  await ui.sees("00 ff 80");

  await ui.click("Produce record");
  await ui.enter({ Key: "k", "Value encoding": "Null (tombstone)" });
  await ui.click("Produce");
  await ui.sees("deletes all earlier records");
  expect(broker.offsets("kinds", "latest")).toEqual([2]);
  await ui.click("Produce tombstone");
  await expect(ui.rows("Records").first()).toContainText("knull");
});
