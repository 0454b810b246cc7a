// Topics, settings, groups, costs, restore points and logins. Kafka's tools check each change.

const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const { expect, test } = require("./fixtures.cjs");

test("a bar has the tiers that ListOffsets reports, the groups and the reasons", async ({ page, ui, broker }) => {
  await ui.open(broker, "topic?name=orders");
  const first = page.locator("details").first();
  await expect(async () => {
    const [local, tiered, end] = ["earliest-local", "latest-tiered", "latest"].map((time) => broker.offsets("orders", time)[0]);
    const expected = `Remote only: 0 to ${local - 1}, Local and remote: ${local} to ${tiered}, Not yet uploaded: ${tiered + 1} to ${end - 1}`;
    await expect(first.getByRole("img")).toHaveAccessibleName(expected, { timeout: 6000 });
  }).toPass({ timeout: 60_000 });
  await expect(first.locator(".mark")).toHaveCount(2);
  await first.locator("summary").click();
  await ui.sees(/backfill at 2500, [\d,]+ behind, in remote segments/);
  await ui.sees("fill local.retention.bytes=2000000");
});

test("a topic is created, and a shorter retention shows its effect before it applies", async ({ page, ui, broker }) => {
  await ui.open(broker, "topics");
  await ui.click("Create topic");
  await ui.enter({ Name: "no spaces", Partitions: "60", Settings: "retention.ms = 86400000\n\n" });
  await ui.click("Create");
  await ui.sees("INVALID_TOPIC");
  await ui.enter({ Name: "created" });
  await ui.click("Create");
  await ui.click("Next");
  await ui.sees("Partition 59");
  broker.produce("created", ["k\tv"]);

  const stored = () => broker.tool("configs", "--describe --topic created");
  await ui.follow("Settings");
  await ui.click("Edit retention.ms");
  await ui.enter({ Value: "1" });
  await page.keyboard.press("Enter");
  await ui.sees("1 of the topic's 1 offsets can be deleted");
  await page.keyboard.press("Enter");
  await ui.inspect("review");
  expect(stored()).toContain("retention.ms=86400000");
  await ui.click("Back");
  await ui.enter({ Value: "2h" });
  await ui.click("Review");
  await ui.click("Apply");
  await ui.sees("Changed retention.ms");
  expect(stored()).toContain("retention.ms=7200000");
  await ui.click("Edit retention.ms");
  await ui.enter({ "Use the default": true });
  await ui.click("Review");
  await ui.click("Apply");
  await expect.poll(stored).not.toContain("retention.ms");
});

test("a reset commits the offsets that it has shown, and the lag chart follows", async ({ page, ui, broker }) => {
  broker.produce("jobs", Array(10).fill("k\tv"));
  broker.commit("workers", "jobs", 3);
  await ui.open(broker, "group?id=workers");
  await ui.click("Reset offsets");
  await ui.click("Review");
  await ui.sees("skip 7 offsets");
  await ui.inspect("reset");
  broker.produce("jobs", ["k\tlater"]);
  await ui.click("Reset");
  await expect(page.getByRole("img", { name: "Lag from 7 to 1" })).toBeVisible();
  expect(broker.tool("consumer-groups", "--describe --group workers")).toMatch(/jobs +0 +10 +11 +1 /);
});

test("a what-if changes the projection and no setting", async ({ page, ui, broker }) => {
  await ui.open(broker, "topic?name=orders&tab=cost");
  await ui.enter({ Retention: "365 d", "Tiered storage": "Off" });
  const isWhatIf = (response) => response.request().postData()?.includes("what_if");
  const [response] = await Promise.all([page.waitForResponse(isWhatIf), ui.click("What if?")]);
  await ui.sees("nothing was changed");
  // The page rounds both amounts to less than a cent.
  const { projected, current_projected } = await response.json();
  expect(projected).toBeGreaterThan(current_projected);
  expect(broker.tool("configs", "--describe --topic orders")).toContain("retention.ms=2592000000");
  await ui.enter({ "Other settings": "nonsense" });
  await ui.click("What if?");
  await ui.sees("not KEY=VALUE");
});

test("a what-if prices Parquet, and a converted topic shows its table", async ({ page, ui, ownBroker }) => {
  const broker = await ownBroker.start("--override", "strandline.table.interval.ms=500");
  const setFormat = (format) => broker.tool("configs", `--alter --topic clicks --add-config strandline.remote.format=${format}`);
  broker.tool("topics", "--create --topic clicks --partitions 1 --config segment.bytes=1048576");
  broker.produce(
    "clicks",
    Array.from({ length: 12_000 }, (_, id) => `user-${id % 50}\t${"/shop/basket ".repeat(10)}${id}`),
  );
  await expect.poll(() => broker.offsets("clicks", "latest-tiered")[0]).toBeGreaterThan(0);
  const rows = broker.offsets("clicks", "latest-tiered")[0] + 1;

  await ui.open(broker, "topic?name=clicks&tab=cost");
  await ui.enter({ "Remote format": "Parquet" });
  await ui.click("What if?");
  await ui.sees(/as Parquet, clicks has 0\.\d\d of the size/);
  await ui.follow("Table");
  await ui.sees("No table");

  setFormat("parquet");
  await ui.sees(new RegExp(`Rows\\s+${rows.toLocaleString("en-US")}\\s`));
  await ui.sees(`${rows} in partition 0`);
  await ui.sees(/0\.\d\d of the size as plain segments/);
  await ui.sees(/iceberg_scan\('file:\/\/\S+\/tables\/[0-9a-f]{32}'\)/);
  await expect(ui.rows("Missing offsets")).toHaveCount(0);

  // A real conversion of one segment is too short to be seen.
  const progress = { segments: 3, unconverted_segments: 2, is_outdated: false };
  await page.route("**/describe_table", async (route) => {
    const json = await (await route.fetch()).json();
    const range = { partition: 0, start_offset: 0, end_offset: 700, reason: "the segment is not converted yet" };
    await route.fulfill({ json: { ...json, ...progress, table: { ...json.table, missing_offsets: [range] } } });
  });
  await ui.sees("Converting to Parquet: 2 of 3 segments left.");
  progress.is_outdated = true;
  await ui.sees("Converting to Parquet: about 2 of 3 segments left.");
  await expect(ui.rows("Missing offsets")).toContainText(["0 to 699"]);
  await ui.inspect("table");
  await page.unrouteAll({ behavior: "wait" });

  setFormat("segment");
  await ui.sees("No table");
});

test("a restore point gives a clone, and undeletes a topic", async ({ page, ui, broker }) => {
  broker.produce("ledger", ["a\t1", "b\t2"]);
  await ui.open(broker, "restore");
  await ui.click("Take restore point");
  await ui.click("Take");
  await ui.sees("Took restore point");
  const [point] = /\d+/.exec(await page.getByRole("status").textContent());
  await ui.click("Clone ledger");
  broker.produce("ledger", ["c\t3"]);
  await ui.click("Clone");
  await ui.sees("Created ledger-clone");
  expect(broker.offsets("ledger-clone", "latest")).toEqual([2]);

  await ui.open(broker, "topic?name=ledger");
  await ui.sees("3 offsets");
  await ui.click("Delete");
  await ui.sees("An undelete brings back the records until");
  await ui.enter({ "Type the topic's name": "ledge" });
  await ui.click("Delete topic");
  await ui.sees("nothing was deleted");
  await ui.enter({ "Type the topic's name": "ledger" });
  await ui.click("Delete topic");
  await ui.sees("Deleted topic ledger");

  await ui.follow("Restore points");
  await page.locator("circle", { hasText: new RegExp(`^${point}:`) }).dispatchEvent("click");
  await ui.inspect("deleted");
  await ui.click("Undelete ledger");
  await ui.enter({ "New topic": "ledger-then" });
  await ui.click("Undelete");
  await ui.sees(`Created ledger-then from restore point ${point}`);
  await ui.sees("from offset 2 are lost");
  await ui.click("Close");
  await ui.follow("Restore points");
  await ui.click("Undelete a topic");
  await ui.enter({ "Deleted topic": "ledger" });
  await ui.click("Next");
  await ui.click("Undelete");
  await ui.sees("Created ledger from");
  for (const topic of ["ledger", "ledger-then"]) expect(broker.consume(topic, 2)).toBe("a\t1\nb\t2\n");
});

test("a user logs in, sees what the ACLs allow, and is logged out by a deletion", async ({ page, ui, ownBroker }) => {
  const broker = await ownBroker.start("--secure");
  for (const topic of ["open", "closed"]) broker.produce(topic, ["k\tpayload"]);
  broker.tool("configs", "--alter --user reader --add-config SCRAM-SHA-512=[password=secret]");
  broker.tool("acls", "--add --allow-principal User:reader --operation Read --topic open");
  const logIn = async (User, Password) => {
    await ui.enter({ User, Password });
    await ui.click("Log in");
  };
  await ui.open(broker, "");
  await logIn("reader", "wrong");
  await ui.sees("authentication failed");
  await ui.inspect("login");
  await logIn("reader", "secret");
  await expect(ui.rows("Topics")).toHaveText([/^open/]);
  expect(await page.context().cookies()).toMatchObject([{ httpOnly: true, secure: true, sameSite: "Strict" }]);
  await ui.follow("open");
  await ui.follow("Records");
  await ui.sees("payload");
  await expect(ui.button("Produce record")).toBeDisabled();

  broker.tool("configs", "--alter --user reader --delete-config SCRAM-SHA-512");
  await logIn("dev", /password="(\w+)"/.exec(fs.readFileSync(`${broker.directory}/client.properties`, "utf8"))[1]);
  await ui.sees("payload");
  await ui.click("Log out");
  await ui.sees("Use your Kafka credentials");
  await page.reload();
  await ui.sees("Use your Kafka credentials");
});

test("a link shows its mirrors, groups and problems", async ({ ui, broker, ownCluster }) => {
  await ownCluster.start(() => [`strandline.link.old.bootstrap.servers=${broker.connection[1]}`]);
  ownCluster.tool("topics", "--create --topic taken");
  broker.tool("topics", "--create --topic taken --if-not-exists");
  const http = new URL(ownCluster.url).host;
  execFileSync(process.env.STRANDLINE, ["link", "create", "old", "--topics", "orders|taken", "--http", http]);
  await ui.open(ownCluster, "links");
  await ui.enter({ User: "admin", Password: "admin" });
  await ui.click("Log in");
  await expect(ui.rows("Mirrors of old")).toHaveText([/orders\s*active\s*5\s*90,000\s*0/], { timeout: 60_000 });
  await expect(ui.rows("Groups of old").filter({ hasText: "billing" })).toContainText("exact", { timeout: 30_000 });
  await ui.sees("taken matches, but is not copied: a topic with this name exists in this cluster");
  await ui.inspect("links");
});
