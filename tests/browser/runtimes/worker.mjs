// The Cloudflare Worker for workerd. A request's path names the topic.

import { connect } from "skylark-mq";
import wasm from "skylark-mq/wasm/client.wasm";
import codecsWasm from "skylark-mq/wasm/codecs.wasm";
import { roundTrip } from "./round-trip.mjs";

/** @type {{ client: import("skylark-mq").Client, consumer: import("skylark-mq").Consumer } | undefined} */
let shared;

export default {
  /**
   * @param {Request} request
   * @param {{ SERVER: string }} env
   * @returns {Promise<Response>}
   */
  async fetch(request, env) {
    const topic = new URL(request.url).pathname.slice(1);
    try {
      if (topic === "shared") return Response.json(await useSharedClient(env.SERVER));
      const client = await connect(env.SERVER, { wasm, codecsWasm });
      const body = await roundTrip(client, topic);
      await client.close();
      return new Response(body);
    } catch (error) {
      return new Response(String(error), { status: 500 });
    }
  },
};

/**
 * Keeps a client in a global variable, and uses it from the second request on.
 *
 * @param {string} url
 * @returns {Promise<string[]>} The error of each call.
 */
async function useSharedClient(url) {
  if (shared === undefined) {
    const client = await connect(url, { wasm });
    shared = { client, consumer: client.consumer("shared", { group: "shared" }) };
    return [];
  }
  const { client, consumer } = shared;
  const calls = [
    () => client.producer().send({ topic: "shared", body: "x" }),
    () => client.admin.topics(),
    () => consumer.next(),
    () => client.close(),
  ];
  return Promise.all(calls.map((call) => Promise.resolve().then(call).then(String, String)));
}
