// An order list that shows the connection state. Render it with `<App url="ws://127.0.0.1:9876/ws?token=TOKEN" />`.

import { type ReactElement, useState } from "react";
import type { Client } from "skylark-mq";
import { useClient, useSubscription } from "./hooks.ts";

export function App({ url }: { url: string }): ReactElement {
  const { client, state, error } = useClient(url);
  return (
    <main>
      <p role="status">{state}</p>
      {error !== undefined && <p role="alert">{String(error)}</p>}
      <Orders client={client} />
    </main>
  );
}

function Orders({ client }: { client: Client | undefined }): ReactElement {
  const [orders, setOrders] = useState<ReadonlyMap<string, string>>(new Map());
  // With `broadcast`, every open page receives every order. Delivery is at least once, so the map drops duplicates.
  const { ready } = useSubscription(client, "orders", { group: "screens", broadcast: true }, (message) => {
    setOrders((known) => new Map(known).set(message.idempotencyKey, message.text()));
  });
  return (
    <ul aria-busy={!ready}>
      {[...orders].map(([key, order]) => (
        <li key={key}>{order}</li>
      ))}
    </ul>
  );
}
