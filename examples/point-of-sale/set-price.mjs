// Publishes a price update at the center. Usage: node set-price.mjs espresso 3.20

import { connect } from "skylark-mq";
import { PRODUCTS } from "./public/catalog.mjs";
import { OFFICE, readProperties } from "./setup.mjs";

const [product = "", price = ""] = process.argv.slice(2);
const ids = PRODUCTS.map(({ id }) => id);
if (!ids.includes(product) || !/^\d{1,4}(\.\d\d?)?$/.test(price)) {
  console.error(`usage: node set-price.mjs PRODUCT PRICE, such as "espresso 3.20"; products: ${ids.join(", ")}`);
  process.exit(2);
}

const { namesrv, accessKey, secretKey } = readProperties(OFFICE);
const client = await connect(`tcp://${namesrv}`, { accessKey, secretKey });
const body = JSON.stringify({ product, cents: Math.round(100 * Number(price)) });
await client.producer().send({ topic: "prices", body });
await client.close();
console.log(`Published ${body}`);
