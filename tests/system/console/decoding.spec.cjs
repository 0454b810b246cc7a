// Records of real serializers and a real registry, filters, links, exports, and sending again.

const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const { expect, flow, test } = require("./fixtures.cjs");

const DECODED_TOPICS = ["avro", "protobuf", "protobuf-text", "json-schema", "faulty"];
const reading = (...topics) => topics.map((topic) => `Read --topic ${topic}`);

test.beforeAll(({ cluster, registry }) => {
  for (const topic of DECODED_TOPICS) cluster.tool("topics", `--create --topic ${topic}`);
  execFileSync(process.env.REGISTRY_PYTHON, [`${__dirname}/serialize.py`, cluster.connection[1], registry.url], { timeout: 120_000 });
});

/** Returns the file's name and text. */
async function exported(page, ui, Format) {
  await ui.click("Export");
  await ui.enter({ Format });
  await ui.inspect("export");
  const [download] = await Promise.all([page.waitForEvent("download"), ui.click("Export")]);
  return [download.suggestedFilename(), fs.readFileSync(await download.path(), "utf8")];
}

flow("Avro, Protobuf and JSON Schema records are decoded and filtered by field", async ({ page, ui, cluster }) => {
  await ui.logIn(cluster, "topics", reading(...DECODED_TOPICS));
  const head = '{"order_id":9007199254740995,"customer":{"name":"Müller"}';
  const protobuf = `Protobuf${head},"stock":{"a":3},"placed_at":"2026-01-01T12:00:00Z"}`;
  for (const [topic, key, value] of [
    ["protobuf", 'UUID"00000000-0000-4000-8000-000000000003"', protobuf],
    ["protobuf-text", "null", protobuf],
    ["json-schema", "null", /^JSON Schema\{"order_id": ?9007199254740995, ?"customer": ?\{"name": ?"Müller"\}\}$/],
    ["avro", "int322", `Avro${head},"total":"3.15","note":null}`],
  ]) {
    await ui.open(cluster, `topic?name=${topic}&tab=records&from=earliest`);
    await ui.sees("Showing 30 records");
    await ui.enter({ Field: "customer.name", Comparison: "equals", Filter: "Müller" });
    await ui.click("Search");
    await ui.sees(/Showing 10 records.*The search is complete/);
    const cells = ui.rows("Records").nth(1).locator("td");
    await expect(cells.nth(3)).toHaveText(key);
    await expect(cells.nth(4)).toHaveText(value);
  }
  await ui.inspect("decoded");
  await ui.click("Partition 0, offset 3");
  await ui.sees('"order_id": 9007199254740995');
  await ui.inspect("decoded-record");
  await page.keyboard.press("Escape");
  await ui.enter({ Field: "total", Comparison: "is greater than", Filter: "29" });
  await ui.click("Search");
  await expect(ui.rows("Records")).toHaveText([/"29.40"/, /"30.45"/]);
  const [name, text] = await exported(page, ui, "JSON Lines");
  expect(name).toBe("avro.jsonl");
  expect(text.split("\n")[1]).toContain('"key":28,"value":{"order_id":9007199254741021,"customer":{"name":"Tanaka"},"total":"30.45"');
  await ui.enter({ Field: "totl" });
  await ui.click("Search");
  await ui.sees("No searched record has the field totl");
});

flow("a malformed record, an unknown schema and a registry that is down give hex and the reason", async ({ page, ui, cluster }) => {
  const user = await ui.logIn(cluster, "topic?name=faulty&tab=records&from=earliest", reading("faulty"));
  await expect(ui.rows("Records")).toHaveText([/Avro\{/, /hex00 00 00/, /hex00 00 00 27 0f/]);
  await ui.sees("Some records are shown as hex: not readable as Avro with schema");
  await ui.click("Partition 0, offset 2");
  await ui.sees("Not decoded: schema 9999: the registry does not have it");
  await ui.inspect("undecoded");
  await page.keyboard.press("Escape");
  await ui.enter({ Filter: "nobody" });
  await ui.click("Search");
  await ui.sees("matches may be missing");
  await expect(page.locator("main")).not.toContainText("The search is complete");

  await ui.open({ url: cluster.urls[1] }, "topic?name=faulty&tab=records&from=earliest");
  await ui.enter({ User: user, Password: user });
  await ui.click("Log in");
  await ui.sees("the schema registry is unavailable");
  await expect(ui.rows("Records")).toHaveText([/hex00/, /hex00/, /hex00/]);
});

flow("the JSON of a record can be produced again, and its schema has a page", async ({ page, ui, cluster, role }) => {
  const topic = `copy-${role}`;
  cluster.tool("topics", `--create --topic ${topic}`);
  await ui.logIn(cluster, "topic?name=avro&tab=records&from=earliest", [...reading("avro", topic), `Write --topic ${topic}`]);
  await ui.click("Partition 0, offset 3");
  const Value = await page.locator("pre.json").last().textContent();
  await ui.press(page.getByRole("link", { name: /^Schema / }));
  await expect(ui.rows("Subjects").first()).toContainText("avro-value");
  await ui.sees('"name": "order_id"');
  await ui.inspect("schema");

  await ui.open(cluster, `topic?name=${topic}`);
  await ui.click("Produce record");
  await ui.enter({ Value, "Value encoding": "JSON, with a schema", "Value subject": "avro-value" });
  await ui.click("Produce");
  await expect(ui.rows("Records")).toHaveText([/Avro\{"order_id":9007199254740995/]);
  // The topic has no subject of its own, so only its record tells.
  await ui.click("Produce record");
  await ui.enter({ Value });
  await ui.click("Produce");
  await ui.sees("Consumers that expect a schema fail at plain text");
  expect(cluster.offsets(topic, "latest")).toEqual([1]);
});

test("the built-in registry shows the changes between versions, and its schema is suggested", async ({ page, ui, ownBroker }) => {
  await ownBroker.start("--topic", "orders");
  const url = /Schema registry: (\S+)/.exec(ownBroker.output)[1];
  for (const names of [["item"], ["item", "note"]]) {
    const schema = JSON.stringify({ type: "record", name: "Order", fields: names.map((name) => ({ name, type: "string", default: "" })) });
    expect((await page.request.post(`${url}/subjects/orders-value/versions`, { data: { schema } })).ok()).toBe(true);
  }
  await ui.open(ownBroker, "subjects");
  await ui.press(page.getByRole("link", { name: "orders-value" }));
  await ui.sees("Changes from version 1 to version 2");
  await expect(page.locator("ins").filter({ hasText: '"note"' })).toHaveCount(1);
  await expect(page.locator("del")).toHaveCount(0);
  await ui.inspect("subject");
  await ui.open(ownBroker, "topic?name=orders");
  await ui.click("Produce record");
  await expect(page.getByLabel("Value subject")).toBeVisible();
  await ui.enter({ Value: '{"item": "tea"}' });
  await ui.click("Produce");
  await ui.sees("note is missing");
  await ui.enter({ "Value version": "1" });
  await ui.click("Produce");
  await expect(ui.rows("Records")).toHaveText([/Avro\{"item":"tea"\}/]);
});

flow("internal topics are decoded", async ({ ui, cluster, role }) => {
  cluster.commit(`audited-${role}`, "avro", 17);
  await ui.logIn(cluster, "topic?name=__consumer_offsets&tab=records", reading("__consumer_offsets"));
  await ui.enter({ Field: "group", Filter: `audited-${role}` });
  await ui.click("Search");
  await expect(ui.rows("Records")).toHaveText([/"topic":"avro".*"offset":17/]);
});

flow("a filter finds the text that the table and the viewer show", async ({ page, ui, cluster, role }) => {
  const topic = `escaped-${role}`;
  cluster.produce(topic, [String.raw`k	{"name":"M\u00fcller \ud83d\ude00 \u0022a\/b\\u00fc","status":"paid"}`, 'k\t{"status":"open"}']);
  await ui.logIn(cluster, `topic?name=${topic}&tab=records`, reading(topic));
  await ui.click("Partition 0, offset 0");
  const viewer = await page.locator("pre.json").textContent();
  expect(viewer).toContain(String.raw`"name": "Müller 😀 \"a/b\\u00fc",`);
  await page.keyboard.press("Escape");
  const cell = await ui.rows("Records").last().locator("td").nth(4).textContent();
  for (const Filter of ["Müller", '"status": "paid"', viewer.replaceAll("\n", " "), cell]) {
    await ui.enter({ Filter });
    await Promise.all([page.waitForResponse("**/search"), ui.click("Search")]);
    await expect(ui.rows("Records")).toHaveText([/Müller/]);
  }
});

flow("an export has every match whole, and no cell is a formula", async ({ page, ui, cluster, role }) => {
  const topic = `exported-${role}`;
  const formulas = ["=1+1", " @SUM(A1)", "-2+3", "+1", 'a;"=cmd', "＝1", "-5.5"];
  const values = [
    ...formulas,
    "é".repeat(200_000),
    ...Array.from({ length: 1200 }, (_, id) => `{"id":${id}000000000000000001}`.replace(":0", ":9")),
  ];
  cluster.produce(
    topic,
    values.map((value) => `=k\t${value}`),
  );
  await ui.logIn(cluster, `topic?name=${topic}&tab=records&from=earliest`, reading(topic));
  const [, lines] = await exported(page, ui, "JSON Lines");
  const rows = lines.trimEnd().split("\n");
  expect(rows.map((row) => JSON.parse(row).offset)).toEqual([...values.keys()]);
  expect(rows.filter((row, at) => !row.includes(`"value":${at > formulas.length ? values[at] : JSON.stringify(values[at])},`))).toEqual([]);
  await ui.sees(`Exported 1,208 records to ${topic}.jsonl`);

  const [name, csv] = await exported(page, ui, "CSV");
  expect(name).toBe(`${topic}.csv`);
  const cellsOf = (delimiter) => {
    const script = `import csv, json, sys; csv.field_size_limit(10**6); json.dump(list(csv.reader(sys.stdin, delimiter="${delimiter}")), sys.stdout)`;
    return JSON.parse(execFileSync("python3", ["-X", "utf8", "-c", script], { input: csv, maxBuffer: 1 << 24 }));
  };
  const inert = ["'=1+1", "' @SUM(A1)", "'-2+3", "'+1", "a;'\"=cmd", "'＝1", "-5.5"];
  expect(cellsOf(",").map((row) => row[5])).toEqual(["value", ...inert, ...values.slice(formulas.length)]);
  const changed = cellsOf(",").map((row) => row.at(-1));
  expect(changed.slice(0, 9)).toEqual(["escaped", ...Array(6).fill("key value"), "key", "key"]);
  for (const delimiter of [",", ";"])
    expect(
      cellsOf(delimiter)
        .flat()
        .filter((cell) => /^\s*[=+@-]/.test(cell) && cell !== "-5.5"),
    ).toEqual([]);

  await ui.click("Export");
  await ui.enter({ "At most": "1,000 records" });
  await ui.click("Export");
  await ui.sees(/Exported 1,000 records to .*-partial.jsonl.\s+More than 1,000 records match/);
});

flow("a record is sent again, and a dead letter returns to its topic", async ({ ui, cluster, role }) => {
  const [topic, dead] = [`jobs-${role}`, `dead-${role}`];
  cluster.produce(topic, ["a\tfirst", "b\tsecond"]);
  const origin = (prefix) => `${prefix}topic:${topic},${prefix}partition:0,${prefix}offset:1`;
  const options = "--reader-property parse.key=true --reader-property parse.headers=true --reader-property null.marker=NULL";
  const letters = `${origin("__dlq.errors.")}\tNULL\tNULL\n${origin("__connect.errors.")},trace:7\tc\tthird\n`;
  cluster.tool("console-producer", `--topic ${dead} ${options}`, letters);
  await ui.logIn(cluster, "topics", [...reading(topic, dead), `Write --topic ${topic}`]);
  for (const [name, offset, sent] of [
    [topic, 0, 2],
    [dead, 0, 3],
    [dead, 1, 4],
  ]) {
    await ui.open(cluster, `topic?name=${name}&tab=records`);
    await ui.click(`Partition 0, offset ${offset}`);
    await ui.click("Send again");
    await expect(ui.field("To topic")).toHaveValue(topic);
    await ui.inspect(`send-${sent}`);
    await ui.click("Send");
    await ui.sees(`Sent to ${topic} as offset ${sent}`);
  }
  const printed = "--formatter-property print.key=true --formatter-property print.headers=true";
  const copies = cluster.tool("console-consumer", `--topic ${topic} --partition 0 --offset 2 --max-messages 3 ${printed}`);
  expect(copies).toBe("NO_HEADERS\ta\tfirst\nNO_HEADERS\tb\tsecond\ntrace:7\tc\tthird\n");
});
