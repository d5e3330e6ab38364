"use client";

import { useClient, useMessages } from "./messaging.js";

/** @param {{ url: string, token: string }} props */
export function Inbox({ url, token }) {
  const { client } = useClient(url, { token, user: "reader" });
  const { items } = useMessages(client, "inbox", { lite: "reader" });
  return <p>{items.map((item) => item.value).join()}</p>;
}
