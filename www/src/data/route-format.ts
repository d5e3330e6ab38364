// Converts between routes and URL fragments. Fragment keys and their values are part of the compatibility policy.

const PLACES = [
  "overview",
  "map",
  "topics",
  "groups",
  "messages",
  "cluster",
  "edges",
  "access",
  "commands",
  "storage",
  "lab",
  "learn",
  "editor",
  "manual",
  "welcome",
] as const;

/** A top-level view. "cluster" is the Brokers view, and "learn" is Lessons. "home" is the URL without a view. */
export type Place = (typeof PLACES)[number] | "home";

/** A view and its parameters. An undefined or empty parameter is left out of the URL. */
export interface Route {
  readonly place: Place;
  /** The demo cluster's deployment. Without it, a view of the console shows the server's cluster. */
  readonly mode?: string | undefined;
  readonly topic?: string | undefined;
  /** The open consumer group, broker, edge or user. */
  readonly item?: string | undefined;
  readonly tab?: string | undefined;
  /** The text of a list's filter or of a search. */
  readonly q?: string | undefined;
  /** A dialog to open, such as "create". The search uses it to offer actions. */
  readonly action?: string | undefined;
  readonly [parameter: string]: string | undefined;
}

export function parseRoute(fragment: string): Route {
  const entries = [...new URLSearchParams(fragment.replace(/^#/, ""))].filter(([, value]) => value !== "");
  // The token is not view state, and must never be copied into a link (SEC-11).
  const { place: name, token: _token, ...parameters } = Object.fromEntries(entries);
  const place = PLACES.find((place) => place === name);
  if (place !== undefined) return { ...parameters, place };
  return { ...parameters, place: name === undefined ? "home" : "overview" };
}

export function formatRoute({ place, ...parameters }: Route): string {
  const fragment = new URLSearchParams(place === "home" ? {} : { place });
  for (const [name, value] of Object.entries(parameters)) if (value) fragment.set(name, value);
  return `#${fragment}`;
}

/** Returns whether a route shows a cluster. The other routes show the manual, or run on the simulator. */
export function showsCluster({ place, lesson }: Route): boolean {
  return place === "learn" ? lesson === "storage" : !["lab", "manual", "welcome"].includes(place);
}

/** Returns whether a route belongs to the playground, even if a server with a console serves the page. */
export function isPlayground(route: Route): boolean {
  return route.mode !== undefined || ["learn", "editor", "storage"].includes(route.place) || !showsCluster(route);
}

export const topicRoute = (topic: string, tab?: string): Route => ({ place: "topics", topic, tab });
export const groupRoute = (group: string, tab?: string): Route => ({ place: "groups", item: group, tab });
export const brokerRoute = (address: string, tab?: string): Route => ({ place: "cluster", item: address, tab });
