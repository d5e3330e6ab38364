// A list of JSON messages, which react.test.mjs renders in the browser and on the server.

import type { ReactElement } from "react";
import type { Client } from "skylark-mq";
import { type UseMessagesOptions, useClient, useMessages } from "skylark-mq/react";

export interface ListProps {
  readonly url: string;
  readonly topic: string;
  readonly options?: UseMessagesOptions;
  /** If this is omitted, the client has no token. */
  readonly user?: string | null;
  readonly token?: string | null;
}

/** The hooks' results in each render. */
export const renders: { user: ListProps["user"]; client: Client | undefined; values: unknown[] }[] = [];

export function List({ url, topic, options, user, token = null }: ListProps): ReactElement {
  const anonymous = useClient(user === undefined ? url : null);
  const signedIn = useClient(url, { user, token: () => token });
  const { client, state, error } = user === undefined ? anonymous : signedIn;
  const list = useMessages(client, topic, { ...options, decode: (message) => message.json<string | number>() });
  renders.push({ user, client, values: list.items.map(({ value }) => value) });
  return (
    <main>
      <p role="status">{state}</p>
      {(error ?? list.error) && <p role="alert">{String(error ?? list.error)}</p>}
      {list.hasOlder && (
        <button type="button" onClick={list.loadOlder}>
          Older
        </button>
      )}
      {list.gap && <p>gap</p>}
      <ul aria-busy={!list.ready}>
        {list.items.map(({ key, value, error }) => (
          <li key={key}>{value ?? (error as Error).name}</li>
        ))}
      </ul>
    </main>
  );
}
