// A producer of 1,000-byte records, and a consumer that fetches at most 4,000 bytes at a time.
import { Consumer, Producer } from "@platformatic/kafka";

const bootstrapBrokers = process.env.KAFKA_BOOTSTRAP_SERVERS.split(",");
const producer = new Producer({ clientId: "shop", bootstrapBrokers });
setInterval(() => producer.send({ messages: [{ topic: "orders", value: Buffer.alloc(1000, "x") }] }), 250);

const consumer = new Consumer({ clientId: "billing", groupId: "billing", bootstrapBrokers, timeout: 30_000 });
const messages = await consumer.consume({ topics: ["orders"], mode: "earliest", maxBytes: 4000, maxWaitTime: 500 });
for await (const message of messages) void message;
