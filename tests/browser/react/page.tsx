// The page of react.test.mjs: renders the example and a job worker under StrictMode.

import { type ReactElement, StrictMode } from "react";
import { flushSync } from "react-dom";
import { createRoot } from "react-dom/client";
import { App } from "../../../examples/react/app.tsx";
import { type Connection, useClient, useSubscription } from "../../../examples/react/hooks.ts";

interface WorkerProps {
  readonly url: string;
  readonly topic: string;
  /** Changing this key remounts the client and the subscription. */
  readonly clientKey: number;
  /** Changing this key remounts only the subscription. */
  readonly subscriptionKey: number;
}

const root = createRoot(document.body.appendChild(document.createElement("div")));
const render = (element: ReactElement): void => flushSync(() => root.render(<StrictMode>{element}</StrictMode>));

/** The start and the end of each handler call, in order. */
export const log: string[] = [];

/** The job named "slow" runs until this function is called. */
export let finishSlowJob: () => void;
const slowJob = new Promise<void>((resolve) => {
  finishSlowJob = resolve;
});

export function renderApp(url: string): void {
  render(<App url={url} />);
}

export function renderWorker(props: WorkerProps): void {
  render(<JobWorker key={props.clientKey} {...props} />);
}

export function unmount(): void {
  root.unmount();
}

function JobWorker({ url, topic, subscriptionKey }: WorkerProps): ReactElement {
  return <Jobs key={subscriptionKey} client={useClient(url).client} topic={topic} />;
}

function Jobs({ client, topic }: { client: Connection["client"]; topic: string }): ReactElement {
  const { ready, error } = useSubscription(client, topic, { group: topic, from: "first" }, async (message) => {
    log.push(`start ${message.text()}`);
    if (message.text() === "slow") await slowJob;
    log.push(`end ${message.text()}`);
  });
  return <output>{error === undefined ? (ready ? "ready" : "starting") : String(error)}</output>;
}
