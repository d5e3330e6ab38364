// The Cloudflare Worker for workerd. A request's path names the topic.

import { connect } from "skylark-mq";
import wasm from "skylark-mq/wasm/client.wasm";
import { roundTrip } from "./round-trip.mjs";

export default {
  /**
   * @param {Request} request
   * @param {{ SERVER: string }} env
   * @returns {Promise<Response>}
   */
  async fetch(request, env) {
    const topic = new URL(request.url).pathname.slice(1);
    try {
      const client = await connect(env.SERVER, { wasm });
      const body = await roundTrip(client, topic);
      await client.close();
      return new Response(body);
    } catch (error) {
      return new Response(String(error), { status: 500 });
    }
  },
};
