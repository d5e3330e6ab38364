// Receives and settles the jobs of a consumer group. The client does not import this file, so a page's bundle omits it.

import { HttpError } from "./error.js";
import { checkOptions } from "./options.js";
import { TRANSPORT, type Transport, toSearchParams } from "./transport.js";
import type { HttpClient, Job, ReceiveOptions } from "./types.js";

/** A dead letter records at most this many bytes of an error. */
const MAX_ERROR_LENGTH = 512;

interface Batch {
  messages: Omit<Job, "ack" | "fail" | "extend">[];
  warnings?: { error: string; message: string }[];
}

/**
 * Waits for the next jobs of a consumer group, and leases them to the caller. The result is empty if none arrives within
 * `waitMs`. A new group starts at the topic's first message.
 */
export async function receive(client: HttpClient, topic: string, options: ReceiveOptions): Promise<Job[]> {
  const transport = (client as { [TRANSPORT]?: Transport } | undefined)?.[TRANSPORT];
  if (!transport) throw new TypeError("pass the result of createClient as the first argument");
  const path = `${encodeName("topic", topic)}/groups/${encodeName("group", options?.group)}`;
  checkOptions(options, "group, max, waitMs, leaseMs, tags, broker, signal");
  const { max, waitMs = 20_000, leaseMs, tags, broker, signal } = options;
  if (!Number.isInteger(waitMs) || waitMs < 0 || waitMs > 60_000) throw new RangeError("waitMs must be 0 to 60,000");
  const query = toSearchParams({ max, waitMs, leaseMs, tag: tags, broker });
  const { messages, warnings = [] } = await transport.post<Batch>(`${path}/receive?${query}`, {}, signal, waitMs);
  for (const { error, message } of warnings) void transport.report(new HttpError(error, message, { topic }));

  return messages.map((message) => {
    let { receipt } = message;
    const post = (action: string, parameters?: object): Promise<{ receipt: string }> =>
      transport.post(`${path}/${action}?${toSearchParams({ ...parameters, receipt })}`, {});
    return {
      ...message,
      async ack() {
        await post("ack");
      },
      async fail(failOptions = {}) {
        if (typeof failOptions !== "object" || failOptions instanceof Error) {
          throw new TypeError("pass the error as an option: fail({ error })");
        }
        checkOptions(failOptions, "error, delayMs, invalid");
        const { error, delayMs, invalid } = failOptions;
        await post("fail", { error: errorText(error), delayMs: delayMs && Math.ceil(delayMs), invalid });
      },
      async extend(ms = leaseMs) {
        ({ receipt } = await post("extend", { leaseMs: ms }));
      },
    };
  });
}

function encodeName(kind: string, name: unknown): string {
  if (typeof name === "string" && /^[\w|%-]+$/.test(name)) return encodeURI(name);
  throw new TypeError(`invalid ${kind} ${JSON.stringify(name)}: use letters, digits, - and _`);
}

/** Returns text that the server accepts in a query, so that no error prevents its own report. */
function errorText(error: unknown): string | undefined {
  const text = String(error ?? "").slice(0, MAX_ERROR_LENGTH);
  return text.replace(/\p{Cc}/gu, " ") || undefined;
}
