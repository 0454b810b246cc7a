// Three brokers with users and ACLs, Apicurio Registry, and nginx.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const path = require("node:path");
const { expect } = require("@playwright/test");
const { Broker } = require("./broker.cjs");

const { STRANDLINE, REGISTRY_JAVA, REGISTRY_JAR } = process.env;

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Starts a process, and waits until `url` responds. Returns the function that stops the process. */
async function launch(command, words, url, env) {
  const child = spawn(command, words, { env: { ...process.env, ...env } });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill(command === "nginx" ? "SIGTERM" : "SIGKILL");
    await exited;
    expect(output).not.toContain("panicked at");
  };
  const state = async () => ((await fetch(url).catch(() => null))?.ok ? "ready" : output.slice(-4000));
  try {
    await expect.poll(state, { timeout: 120_000 }).toBe("ready");
  } catch (error) {
    await stop();
    throw error;
  }
  return stop;
}

/** Kafka's tools use a listener without authentication, as a super user. The console admits only the users of the other. */
class Cluster extends Broker {
  stops = [];

  /** `settingsOf` gives further lines for a broker's file. */
  async start(settingsOf = () => []) {
    const nodes = await Promise.all([1, 2, 3].map(async (id) => [id, ...(await freePorts(4))]));
    const starting = nodes.map(async ([id, internal, client, controller, http]) => {
      const file = path.join(this.directory, `${id}.properties`);
      const lines = [
        `node.id=${id}`,
        "process.roles=broker,controller",
        `controller.quorum.voters=${nodes.map(([id, , , port]) => `${id}@127.0.0.1:${port}`)}`,
        `listeners=INTERNAL://127.0.0.1:${internal},CLIENT://127.0.0.1:${client},CONTROLLER://127.0.0.1:${controller}`,
        "listener.security.protocol.map=INTERNAL:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=INTERNAL",
        "controller.listener.names=CONTROLLER",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS;User:admin",
        "offsets.topic.replication.factor=2",
        "offsets.topic.num.partitions=3",
        "group.initial.rebalance.delay.ms=0",
        `log.dirs=${this.directory}/${id}/logs`,
        `strandline.http.listener=127.0.0.1:${http}`,
        "strandline.console.listeners=CLIENT",
        "remote.log.storage.system.enable=true",
        "remote.log.manager.task.interval.ms=500",
        "log.retention.check.interval.ms=500",
        `strandline.remote.store.url=file://${this.directory}/bucket`,
        ...settingsOf(id),
      ];
      fs.writeFileSync(file, lines.join("\n"));
      this.stops.push(await launch(STRANDLINE, ["server", file], `http://127.0.0.1:${http}/readyz`));
    });
    await Promise.all(starting);
    this.urls = nodes.map((node) => `http://127.0.0.1:${node[4]}/console`);
    [this.url] = this.urls;
    this.connection = ["--bootstrap-server", `127.0.0.1:${nodes[0][1]}`];
    this.addUser("admin");
    return this;
  }

  async stop() {
    await Promise.all(this.stops.map((stop) => stop()));
    fs.rmSync(this.directory, { recursive: true, force: true });
  }

  /** The password is the name. Each ACL is an operation and the options of a resource. */
  addUser(name, acls = []) {
    this.tool("configs", `--alter --user ${name} --add-config SCRAM-SHA-512=[password=${name}]`);
    for (const acl of acls) this.tool("acls", `--add --allow-principal User:${name} --operation ${acl}`);
  }
}

async function startRegistry() {
  const [port] = await freePorts(1);
  const url = `http://127.0.0.1:${port}/apis/ccompat/v7`;
  const hosts = { QUARKUS_HTTP_HOST: "127.0.0.1", QUARKUS_MANAGEMENT_HOST: "127.0.0.1" };
  const env = { ...hosts, QUARKUS_HTTP_PORT: port, QUARKUS_MANAGEMENT_PORT: 0 };
  const words = ["-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-jar", REGISTRY_JAR];
  return { url, stop: await launch(REGISTRY_JAVA, words, `${url}/subjects`, env) };
}

/** `locations` is the inside of a `server` block. */
async function startNginx(locations) {
  const [port] = await freePorts(1);
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "strandline-nginx-"));
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${directory}/${kind};`);
  const server = `server { listen 127.0.0.1:${port}; location = /ready { return 200; } ${locations} }`;
  const file = path.join(directory, "nginx.conf");
  const head = `daemon off; master_process off; pid ${directory}/pid; events {}`;
  fs.writeFileSync(file, `${head} http { access_log off; ${temporary.join(" ")} ${server} }`);
  const url = `http://127.0.0.1:${port}`;
  const stop = await launch("nginx", ["-e", "stderr", "-c", file], `${url}/ready`);
  return { url, stop: () => stop().then(() => fs.rmSync(directory, { recursive: true })) };
}

module.exports = { Cluster, startNginx, startRegistry };
