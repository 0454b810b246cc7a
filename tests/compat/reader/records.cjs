// As records/main.go, with KafkaJS. Without plug-ins, it reads only gzip and uncompressed batches.

const { randomUUID } = require("node:crypto");
const { Kafka, logLevel } = require("kafkajs");

const [bootstrap, isolation, ...lasts] = process.argv.slice(2);
const awaited = new Set(lasts);
const lines = [];

const field = (bytes) => (bytes === null ? "-" : `x${Buffer.from(bytes).toString("hex")}`);

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });
  const consumer = kafka.consumer({ groupId: randomUUID(), readUncommitted: isolation === "read_uncommitted", maxWaitTimeInMs: 100 });
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || fail(payload.error));
  await consumer.connect();
  await consumer.subscribe({ topics: [...new Set(lasts.map((last) => last.split(":")[0]))], fromBeginning: true });
  await consumer.run({
    autoCommit: false,
    eachMessage: async ({ topic, partition, message }) => {
      const place = `${topic}:${partition}:${message.offset}`;
      // The values of a repeated header are an array.
      const headers = Object.entries(message.headers).flatMap(([key, values]) => [values].flat().flatMap((value) => [key, value]));
      lines.push([place, message.timestamp, ...[message.key, message.value, ...headers].map(field)].join(" "));
      if (awaited.delete(place) && awaited.size === 0) process.stdout.write(`${lines.join("\n")}\n`, () => process.exit(0));
    },
  });
}

main().catch(fail);
