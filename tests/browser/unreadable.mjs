// Sends a message whose body cannot be decompressed to a server that has users.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { connect } from "node:net";

const SEND_MESSAGE = 10;
const ZLIB = 0x301;

/** @type {(broker: string, adminPassword: string, topic: string, lite: string) => Promise<void>} */
export async function sendUnreadable(broker, adminPassword, topic, lite) {
  const body = "xx";
  // The signature covers the values in the order of their names.
  const fields = {
    AccessKey: "admin",
    bornTimestamp: `${Date.now()}`,
    defaultTopic: "TBW102",
    defaultTopicQueueNums: "1",
    flag: "0",
    producerGroup: "raw",
    properties: `__LITE_TOPIC\x01${lite}\x02`,
    queueId: "0",
    sysFlag: `${ZLIB}`,
    topic,
  };
  const Signature = createHmac("sha1", adminPassword)
    .update(Object.values(fields).join("") + body)
    .digest("base64");
  const extFields = { ...fields, Signature };
  const header = JSON.stringify({ code: SEND_MESSAGE, language: "OTHER", version: 409, opaque: 1, flag: 0, extFields });
  const frame = Buffer.concat([Buffer.alloc(8), Buffer.from(header + body)]);
  frame.writeUInt32BE(frame.length - 4);
  frame.writeUInt32BE(header.length, 4);
  const [host, port] = broker.split(":");
  const socket = connect(Number(port), host);
  socket.write(frame);
  const [response] = await once(socket, "data");
  socket.destroy();
  assert.match(response.toString(), /"code":0\b/);
}
