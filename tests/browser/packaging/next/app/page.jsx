import { Inbox } from "./inbox.jsx";
import { connect } from "./messaging.js";

/** @param {{ searchParams: Promise<{ token: string }> }} props */
export default async function Page({ searchParams }) {
  const { token } = await searchParams;
  const { url, admin } = JSON.parse(process.env.BACKEND);
  const client = await connect(url, admin);
  await client.producer().send({ topic: "inbox", lite: "reader", body: "from a server component" });
  await client.close();
  return <Inbox url={url} token={token} />;
}
