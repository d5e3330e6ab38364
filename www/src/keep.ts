// Lets the browser keep this page's files, all of them, so that it opens without a network later. See offline.ts.

import { rememberedHost } from "./data/connection/host.ts";

/** When the page has long been ready, ms. */
const LATER_MS = 3_000;
/** What the build does not list. */
const MORE = ["./", "lab.wasm"];

export function keepPage(): void {
  // There are no service workers on pages that are not safe from others on the way, such as http:// from another machine.
  if (!("serviceWorker" in navigator) || import.meta.env.DEV) return;
  addEventListener("load", () => setTimeout(() => void keep().catch(() => undefined), LATER_MS));
}

async function keep(): Promise<void> {
  if (rememberedHost()?.isDev) return;
  // These downloads must not compete with those of the first screen.
  while (document.querySelector(".spinner, .lab-loading") !== null) await new Promise((resolve) => setTimeout(resolve, LATER_MS));
  const { serviceWorker } = navigator;
  const controls = new Promise((resolve) => serviceWorker.addEventListener("controllerchange", resolve, { once: true }));
  await serviceWorker.register("sw.js");
  if (serviceWorker.controller === null) await controls;
  const files = (await (await fetch("files.json")).json()) as string[];
  // One after the other: whoever uses the page meanwhile comes first.
  for (const file of [...MORE, ...files]) await fetch(file);
}
