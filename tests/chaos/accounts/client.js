// kafkajs, for `Remote` in libraries.py.
const { Kafka, logLevel } = require("kafkajs");
const common = { brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.NOTHING };
const fetched = [];
let writer, reader, acks;

// kafkajs 2.2.4 keeps a connection's read buffer when it reconnects, and may then match no response to its request.
// On the coordinator's connection that stalls every partition, and the application's log would not show why.
const Connection = require("kafkajs/src/network/connection");
const { connect } = Connection.prototype;
Connection.prototype.connect = function () {
  if (!this.isConnected()) Object.assign(this, { chunks: [], bytesBuffered: 0, bytesNeeded: 4 });
  return connect.call(this);
};

const calls = {
  async producer(clientId, flaw) {
    await writer?.disconnect();
    const settings = { safe: { idempotent: true, maxInFlightRequests: 1 }, "gives-up": { retry: { retries: 0 } } };
    acks = flaw === "acks-1" ? 1 : -1;
    writer = new Kafka({ ...common, clientId }).producer(settings[flaw]);
    await writer.connect();
  },
  async send(key, value, timeout) {
    const expired = new Promise((_, reject) => setTimeout(reject, Number(timeout)));
    await Promise.race([writer.send({ topic: "invoices", acks, messages: [{ key, value }] }), expired]);
  },
  async poll() {
    if (!reader) {
      const consumer = new Kafka(common).consumer({ groupId: "billing", sessionTimeout: 12000 });
      await consumer.subscribe({ topics: ["orders"], fromBeginning: true });
      const eachMessage = async ({ partition, message }) => fetched.push(`${partition}:${message.offset}:${message.value}`);
      await consumer.run({ autoCommit: false, eachMessage });
      reader = consumer;
    }
    return fetched.splice(0, 20).join(" ");
  },
  async commit(...places) {
    const pairs = places.map((each) => each.split(":"));
    await reader.commitOffsets(pairs.map(([partition, offset]) => ({ topic: "orders", partition: Number(partition), offset })));
  },
};

process.on("SIGTERM", () => {});
(async () => {
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    const [name, ...words] = line.split(" ");
    console.log(await calls[name](...words).then((result) => `ok ${result ?? ""}`, (error) => (console.error(`${error}`), "error")));
  }
  await reader?.disconnect();
  process.exit(0);
})();
