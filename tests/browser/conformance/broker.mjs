// An embedded broker whose `fetch` also serves its operator.

import process from "node:process";
import { openBroker } from "skylark-mq/server";
import { serveOperator } from "./control.mjs";

const opened = await openBroker({ storage: "data/broker.db", ...JSON.parse(process.env.OPTIONS ?? "") });
const [{ fetch }, operator] = [opened, await opened.operator()];
process.once("SIGTERM", () => opened.close().then(() => console.log("closed")));

export const broker = {
  /** @param {Request} request */
  fetch: (request) => (request.url.endsWith("/operator") ? serveOperator(operator, request) : fetch(request)),
};
