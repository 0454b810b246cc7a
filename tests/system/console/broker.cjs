// A `strandline dev` process, and Kafka's tools against it or a cluster.

const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { expect } = require("@playwright/test");

const { STRANDLINE } = process.env;

class Broker {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), "strandline-console-"));
  output = "";

  async start(...flags) {
    this.process = spawn(STRANDLINE, ["dev", "--data", this.directory, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", ...flags]);
    this.exited = once(this.process, "exit");
    for (const stream of [this.process.stdout, this.process.stderr]) stream.on("data", (text) => (this.output += text));
    await expect.poll(() => this.output).toContain("Try, in another terminal");
    this.url = /Console: (\S+)/.exec(this.output)[1];
    this.connection = ["--bootstrap-server", /Kafka clients on ([^,]+)/.exec(this.output)[1]];
    if (flags.includes("--secure")) this.connection.push("--command-config", path.join(this.directory, "client.properties"));
    return this;
  }

  async stop() {
    this.process.kill("SIGKILL");
    await this.exited;
    fs.rmSync(this.directory, { recursive: true, force: true });
    expect(this.output).not.toContain("panicked at");
  }

  /** `words` is split at spaces, unless it is an array. */
  tool(name, words, input) {
    const all = [`kafka-${name}`, ...this.connection, ...(Array.isArray(words) ? words : words.split(" "))];
    return execFileSync(STRANDLINE, all, { input, encoding: "utf8", stdio: "pipe", timeout: 120_000 });
  }

  /** Each line is a key, a tab and a value. */
  produce(topic, lines) {
    this.tool("console-producer", `--topic ${topic} --reader-property parse.key=true`, `${lines.join("\n")}\n`);
  }

  consume(topic, count) {
    return this.tool(
      "console-consumer",
      `--topic ${topic} --partition 0 --offset earliest --max-messages ${count} --formatter-property print.key=true`,
    );
  }

  commit(group, topic, offset) {
    this.tool("consumer-groups", ["--group", group, "--topic", topic, "--reset-offsets", "--to-offset", String(offset), "--execute"]);
  }

  offsets(topic, time) {
    return this.tool("get-offsets", `--topic ${topic} --time ${time}`)
      .trim()
      .split("\n")
      .map((line) => Number(line.split(":")[2]));
  }

  /** Fills `orders`, each of whose partitions gets offsets in both tiers, and gives it two groups. */
  async fillOrders() {
    this.tool(
      "topics",
      "--create --topic orders --partitions 5 --config segment.bytes=1048576 --config local.retention.bytes=2000000 --config retention.ms=2592000000",
    );
    const order = (id) =>
      JSON.stringify({
        id,
        status: ["paid", "packed", "shipped"][id % 3],
        cents: (id * 37) % 9000,
        items: Array(9).fill({ sku: `sku-${id % 97}`, quantity: 1 }),
      });
    this.produce(
      "orders",
      Array.from({ length: 90_000 }, (_, id) => `customer-${id % 120}\t${order(id)}`),
    );
    this.commit("billing", "orders", 14_000);
    this.commit("backfill", "orders", 2500);
    await expect.poll(() => Math.min(...this.offsets("orders", "earliest-local"))).toBeGreaterThan(2500);
  }
}

module.exports = { Broker };
