// A Durable Object whose `fetch` also serves its operator.

import { BrokerObject } from "skylark-mq/cloudflare";
import { serveOperator } from "./control.mjs";

export class Shop extends BrokerObject {
  options() {
    return JSON.parse(this.env.OPTIONS);
  }

  /** @param {Request} request */
  fetch(request) {
    if (!request.url.endsWith("/operator")) return super.fetch(request);
    return this.withOperator((operator) => serveOperator(operator, request));
  }
}

export default { fetch: (request, env) => env.SHOP.getByName("test").fetch(request) };
