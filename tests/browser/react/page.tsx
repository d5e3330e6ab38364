// The page of react.test.mjs: renders a message list and a job worker under StrictMode.

import { type ReactElement, StrictMode } from "react";
import { flushSync } from "react-dom";
import { createRoot, hydrateRoot, type Root } from "react-dom/client";
import { type Connection, useClient, useSubscription } from "skylark-mq/react";
import { List, type ListProps, renders } from "./list.js";

export { renders };

interface WorkerProps {
  readonly url: string;
  readonly topic: string;
  /** Changing this key remounts the client and the subscription. */
  readonly clientKey: number;
  /** Changing this key remounts only the subscription. */
  readonly subscriptionKey: number;
}

const container = document.body.appendChild(document.createElement("div"));
let root: Root | undefined;

function render(element: ReactElement): void {
  root ??= createRoot(container);
  flushSync(() => root?.render(<StrictMode>{element}</StrictMode>));
}

/** The start and the end of each handler call, in order. */
export const log: string[] = [];

/** The job named "slow" runs until this function is called. */
export let finishSlowJob: () => void;
let slowJob: Promise<void>;

export function reset(): void {
  log.length = renders.length = 0;
  slowJob = new Promise((resolve) => {
    finishSlowJob = resolve;
  });
}

export function renderList(props: ListProps): void {
  render(<List {...props} />);
}

export function hydrateList(html: string, props: ListProps): void {
  container.innerHTML = html;
  root = hydrateRoot(
    container,
    <StrictMode>
      <List {...props} />
    </StrictMode>,
  );
}

export function renderWorker(props: WorkerProps): void {
  render(<JobWorker key={props.clientKey} {...props} />);
}

export function unmount(): void {
  root?.unmount();
  root = undefined;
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
