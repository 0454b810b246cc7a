// Charts, lag, security pages, and changes of topics, groups and brokers. Kafka's tools check each change.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { expect, flow, test } = require("./fixtures.cjs");

const lines = (count, value = "v") => Array(count).fill(`k\t${value}`);

flow("the charts show bytes in and out, remote reads and upload lag", async ({ page, ui, cluster, role }) => {
  const topic = `charted-${role}`;
  cluster.tool(
    "topics",
    `--create --topic ${topic} --config remote.storage.enable=true --config segment.bytes=1048576 --config local.retention.ms=1`,
  );
  cluster.produce(topic, lines(4000, "v".repeat(1000)));
  await expect.poll(() => cluster.offsets(topic, "earliest-local")[0]).toBeGreaterThan(500);
  cluster.consume(topic, 500);
  await ui.logIn(cluster, `topic?name=${topic}`, [`Describe --topic ${topic}`, "Describe --cluster"]);
  for (const link of ["Traffic", "Overview"]) {
    await ui.follow(link);
    // The first label of an axis is the peak.
    const peaks = page.locator(".chart > .axis:first-child > :first-child");
    await expect(peaks).toHaveText([/[KM]iB\/s/, /[KM]iB\/s/, /[KM]iB\/s/, /B$/]);
    await expect(page.locator("figcaption")).toHaveText([/^Bytes in/, /^Bytes out/, /^Remote reads/, /^Upload lag/]);
    await ui.inspect(`charts-${link}`);
  }
});

flow("a partition without a committed offset counts as lag, and the group is deleted once it is empty", async ({ ui, cluster, role }) => {
  const [topic, group] = [`lagging-${role}`, `readers-${role}`];
  cluster.produce(topic, lines(1000));
  const words = ["--topic", topic, "--group", group, "--command-property", "enable.auto.commit=false"];
  const consumer = spawn(process.env.STRANDLINE, ["kafka-console-consumer", ...cluster.connection, ...words], { stdio: "ignore" });
  const exited = once(consumer, "exit");
  try {
    await ui.logIn(cluster, "groups", [`Describe --topic ${topic}`, `Delete --group ${group}`]);
    await expect(ui.rows("Groups").filter({ hasText: group })).toContainText("1,000");
    await ui.follow(group);
    await expect(ui.rows("Offsets")).toHaveText([/none10001,000/]);
    await ui.isDenied("Delete group", /stop its members/);
    await ui.inspect("uncommitted");
  } finally {
    consumer.kill("SIGTERM");
    await exited;
  }
  await expect(ui.button("Delete group")).toBeEnabled();
  await ui.click("Delete group");
  await ui.inspect("delete-group");
  await ui.click("Delete group");
  await ui.sees(`Deleted group ${group}`);
  expect(cluster.tool("consumer-groups", "--list")).not.toContain(group);
});

flow("partitions are added, and records are deleted after a preview", async ({ ui, cluster, role }) => {
  const topic = `grown-${role}`;
  cluster.produce(topic, lines(100));
  cluster.commit(`slow-${role}`, topic, 10);
  await ui.logIn(cluster, `topic?name=${topic}`, [`Alter --topic ${topic}`, `Delete --topic ${topic}`, `Describe --group slow-${role}`]);
  await ui.click("Delete records");
  await ui.enter({ "Delete up to": "Offset", Offset: "400" });
  await ui.click("Review");
  await ui.sees("ends at offset 100");
  await ui.enter({ Offset: "40" });
  await ui.click("Review");
  await ui.sees(`have not consumed all of them: slow-${role}`);
  await ui.inspect("delete-records");
  await ui.enter({ "Type the topic's name": topic });
  await ui.click("Delete records");
  await ui.sees("Deleted 40 offsets");

  await ui.click("Add partitions");
  await ui.enter({ "New total": "1" });
  await ui.click("Review");
  await ui.sees("must be above 1");
  await ui.enter({ "New total": "3" });
  await ui.click("Review");
  await ui.sees("cannot be removed again");
  await ui.inspect("add-partitions");
  await ui.click("Add 2 partitions");
  await ui.sees("Partition 2");
  expect(cluster.offsets(topic, "earliest")).toEqual([40, 0, 0]);
});

flow("a user is created, given ACLs, checked, and deleted", async ({ page, ui, cluster, role }) => {
  const user = `app-${role}`;
  cluster.produce(`${user}.in`, lines(1));
  await ui.logIn(cluster, "security?tab=users", ["Alter --cluster", `Describe --topic ${user}.in`]);
  await ui.click("Create user");
  await ui.enter({ Name: user, Password: "first", "Password again": "frist" });
  await ui.click("Create");
  await ui.sees("passwords differ");
  await ui.enter({ "Password again": "first" });
  await ui.inspect("create-user");
  await ui.click("Create");
  await ui.click(`Change password of ${user}`);
  await ui.enter({ Password: "second", "Password again": "second" });
  await ui.click("Change");
  await ui.sees("Changed the password");
  await ui.inspect("users");
  const logsIn = async (password) => {
    const body = JSON.stringify({ user, password });
    return (await fetch(`${cluster.url}/api/login`, { method: "POST", headers: { "content-type": "application/json" }, body })).ok;
  };
  expect([await logsIn("first"), await logsIn("second")]).toEqual([false, true]);

  await ui.follow("ACLs");
  await ui.click("Create ACL");
  await ui.enter({ Principal: user, Pattern: "PREFIXED", "Resource name": `${user}.`, READ: true, WRITE: true });
  await ui.inspect("create-acl");
  await ui.click("Review");
  await ui.click("Create");
  await ui.sees("Created 2 ACLs");
  await ui.enter({ Filter: `User:${user}` });
  await expect(ui.rows("ACLs")).toHaveCount(2);
  await ui.inspect("acls");
  await ui.click(`Delete ALLOW User:${user} WRITE on TOPIC prefix ${user}.`);
  await ui.click("Delete");
  await expect(ui.rows("ACLs")).toHaveCount(1);
  expect(cluster.tool("acls", `--list --principal User:${user}`).match(/operation=\w+/g)).toEqual(["operation=READ"]);

  await ui.follow(`User:${user}`);
  await expect(ui.rows("Allowed operations")).toHaveText([`TOPIC${user}.inREADDESCRIBE`]);
  await ui.enter({ "Resource name": `${user}.future` });
  await ui.click("Check");
  await expect(page.getByRole("row").filter({ hasText: "allowedALLOW" })).toHaveText([/READ/, /DESCRIBE/]);
  await ui.inspect("access");

  await ui.follow("Users");
  await ui.click(`Delete ${user}`);
  await ui.click("Delete user");
  await ui.sees("Deleted user");
  expect(await logsIn("second")).toBe(false);
});

flow("a quota is set, changed and removed", async ({ ui, cluster, role }) => {
  const user = `limited-${role}`;
  const stored = () => cluster.tool("configs", `--describe --user ${user} --client-defaults`);
  await ui.logIn(cluster, "security?tab=quotas", ["AlterConfigs --cluster"]);
  await ui.click("Set quota");
  await ui.enter({ "Applies to": "User and client id", User: user, producer_byte_rate: "1M", request_percentage: "12.5" });
  await ui.click("Apply");
  await ui.sees("write 1MB or 1MiB");
  await ui.enter({ producer_byte_rate: "1MiB" });
  await ui.inspect("set-quota");
  await ui.click("Apply");
  await expect(ui.rows("Quotas").filter({ hasText: user })).toContainText("1 MiB/s");
  await ui.inspect("quotas");
  expect(stored()).toMatch(/producer_byte_rate=1048576.*request_percentage=12.5/);
  await ui.click(`Edit User ${user}, Client id (default)`);
  await ui.enter({ producer_byte_rate: "" });
  await ui.click("Apply");
  await expect.poll(stored).not.toContain("producer_byte_rate");
  expect(stored()).toContain("request_percentage=12.5");
});

flow("a balance and a decommission have a preview and show their progress", async ({ ui, ownCluster }) => {
  const cluster = await ownCluster.start();
  const throttle = (rate) =>
    cluster.tool("configs", `--alter --broker-defaults --add-config strandline.balance.throttle.bytes.per.second=${rate}`);
  const replicas = () =>
    cluster
      .tool("topics", "--describe --topic skewed")
      .match(/Replicas: \S+/g)
      .sort()
      .join();
  cluster.tool("topics", "--create --topic skewed --replica-assignment 1,1,1,1,1,1");
  const records = Array.from({ length: 30_000 }, (_, key) => `${key}\t${"v".repeat(1000)}`);
  cluster.produce("skewed", records);
  throttle(65536);
  await ui.logIn(cluster, "brokers", ["Alter --cluster", "Describe --topic skewed"]);
  await ui.click("Balance");
  await ui.click("Preview");
  await expect(ui.rows("Brokers before and after")).toHaveText([/6 → 2/, /0 → 2/, /0 → 2/]);
  await ui.inspect("balance");
  await ui.click("Start balance");
  await ui.sees(/A balance is running, with [1-4] moves? in flight/);
  await ui.inspect("balancing");
  throttle(1 << 30);
  await expect(ui.button("Balance")).toBeEnabled({ timeout: 120_000 });
  expect(replicas().replaceAll("Replicas: ", "")).toBe("1,1,2,2,3,3");

  throttle(65536);
  for (const cancels of [true, false]) {
    await ui.click("Decommission broker 3");
    await ui.click("Preview");
    await expect(ui.rows("Brokers before and after")).toHaveText([/2 → 3/, /2 → 3/, /2 → 0/]);
    await ui.click("Decommission");
    await ui.sees("Broker 3 is being decommissioned: 2 replicas left");
    await ui.inspect("decommissioning");
    if (!cancels) break;
    await ui.click("Cancel the decommission of broker 3");
    await ui.click("Stop moving");
    await expect(ui.button("Decommission broker 3")).toBeEnabled();
  }
  throttle(1 << 30);
  await expect(() => ui.sees("Broker 3 is decommissioned")).toPass({ timeout: 120_000 });
  expect(replicas().replaceAll("Replicas: ", "")).toBe("1,1,1,2,2,2");
  expect(cluster.offsets("skewed", "latest").reduce((sum, end) => sum + end)).toBe(records.length);
});

for (const [role, node, reason] of [
  ["least", 0, /lacks the ACL/],
  ["admin", 2, /the console is read-only/],
]) {
  test.describe(role, () => {
    test.use({ role });
    test(`every action is disabled because ${reason.source}`, async ({ ui, cluster }) => {
      const name = `seen-${role}`;
      cluster.produce(name, lines(1));
      cluster.commit(name, name, 0);
      cluster.tool("configs", `--alter --client ${name} --add-config producer_byte_rate=1000000`);
      cluster.addUser(name, [`Describe --topic ${name}`]);
      const broker = { url: cluster.urls[node], addUser: cluster.addUser.bind(cluster) };
      const views = ["Describe --cluster", "DescribeConfigs --cluster", `Describe --group ${name}`];
      await ui.logIn(broker, "topics", [...views, `Read --topic ${name}`, `DescribeConfigs --topic ${name}`]);
      for (const [route, ...buttons] of [
        ["topics", "Create topic"],
        [`topic?name=${name}&tab=settings`, "Produce record", "Add partitions", "Clone", "Delete records", "Delete", "Edit cleanup.policy"],
        [`group?id=${name}`, "Reset offsets", "Delete group"],
        ["brokers", "Balance", "Decommission broker 2"],
        ["restore", "Undelete a topic", "Take restore point"],
        [`security?tab=acls&filter=User:${name}`, "Create ACL", `Delete ALLOW User:${name} DESCRIBE on TOPIC ${name}`],
        [`security?tab=users&filter=${name}`, "Create user", `Change password of ${name}`, `Delete ${name}`],
        [`security?tab=quotas&filter=${name}`, "Set quota", `Edit Client id ${name}`],
      ]) {
        await ui.open(broker, route);
        for (const button of buttons) await ui.isDenied(button, reason);
        await ui.inspect(`denied-${buttons[0].replaceAll(" ", "-")}`);
      }
      await ui.open(broker, `topic?name=${name}&tab=records`);
      await ui.click("Partition 0, offset 0");
      await ui.isDenied("Send again", reason);
    });
  });
}
