// Confluent's JavaScript serializers and the registry client of KafkaJS, in all three formats. Each reader has an empty cache.

const assert = require("node:assert/strict");
const { create, createRegistry } = require("@bufbuild/protobuf");
const { ApiSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");

const URL = process.env.SCHEMA_REGISTRY_URL;
const VALUE = { name: "Müller", count: 2 };
const SCHEMAS = {
  AVRO: JSON.stringify({
    type: "record",
    name: "Order",
    namespace: "shop",
    fields: [
      { name: "name", type: "string" },
      { name: "count", type: "int" },
    ],
  }),
  JSON: JSON.stringify({ type: "object", properties: { name: { type: "string" }, count: { type: "integer" } } }),
  PROTOBUF: 'syntax = "proto3"; package shop; message Order { string name = 1; int32 count = 2; }',
};
const plain = (value) => JSON.parse(JSON.stringify(value));

async function withConfluent() {
  const client = () => new confluent.SchemaRegistryClient({ baseURLs: [URL] });
  const part = confluent.SerdeType.VALUE;
  for (const [schemaType, Serializer, Deserializer] of [
    ["AVRO", confluent.AvroSerializer, confluent.AvroDeserializer],
    ["JSON", confluent.JsonSerializer, confluent.JsonDeserializer],
  ]) {
    await client().register(`${schemaType}-value`, { schemaType, schema: SCHEMAS[schemaType] });
    for (const [topic, settings] of [
      [schemaType, { useLatestVersion: true }],
      [`inferred-${schemaType}`, { autoRegisterSchemas: true }],
    ]) {
      const bytes = await new Serializer(client(), part, settings).serialize(topic, VALUE);
      assert.deepEqual(plain(await new Deserializer(client(), part, {}).deserialize(topic, bytes)), VALUE);
    }
  }
  const message = create(ApiSchema, { name: "Müller", methods: [{ name: "Watch", responseStreaming: true }] });
  const serializer = new confluent.ProtobufSerializer(client(), part, { autoRegisterSchemas: true, registry: createRegistry(ApiSchema) });
  const bytes = await serializer.serialize("proto", message);
  assert.deepEqual(plain(await new confluent.ProtobufDeserializer(client(), part, {}).deserialize("proto", bytes)), plain(message));
}

async function withKafkaJs() {
  for (const [type, schema] of Object.entries(SCHEMAS)) {
    const [writer, reader] = [new SchemaRegistry({ host: URL }), new SchemaRegistry({ host: URL })];
    const subject = `kafkajs-${type}`;
    const { id } = await writer.register({ type, schema }, { subject });
    assert.equal((await writer.register({ type, schema }, { subject })).id, id);
    assert.equal(await reader.getLatestSchemaId(subject), id);
    assert.deepEqual(plain(await reader.decode(await writer.encode(id, VALUE))), VALUE);
  }
}

withConfluent()
  .then(withKafkaJs)
  .then(() => console.log("all values are right"));
