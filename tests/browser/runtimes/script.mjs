// The script for Deno and Bun. Arguments: the server's URL and a topic. It must exit by itself.

import process from "node:process";
import { connect } from "skylark-mq";
import { roundTrip } from "./round-trip.mjs";

const [url = "", topic = ""] = process.argv.slice(2);
const client = await connect(url);
console.log(await roundTrip(client, topic));
await client.close();
