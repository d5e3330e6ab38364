// The option names that each call accepts. The compiler checks each list against the call's type.

import type { ConsumerFields } from "./consumer-source.js";
import type { Hooks } from "./hooks.js";
import type {
  AskOptions,
  CloseOptions,
  ConnectOptions,
  JobWorkerOptions,
  OutgoingMessage,
  ProducerOptions,
  QueryOptions,
  RequestOptions,
  RunBatchOptions,
  RunOptions,
  SendOptions,
  TlsOptions,
  TopicOptions,
  TransactionOptions,
} from "./types.js";
import { namesOf } from "./unknown-options.js";

export const CONNECT_OPTIONS = namesOf<ConnectOptions>({
  signal: true,
  clientId: true,
  WebSocket: true,
  resolve: true,
  timeout: true,
  wasm: true,
  codecsWasm: true,
  tls: true,
  ca: true,
  on: true,
  outbox: true,
  avoidSlow: true,
  trace: true,
  accessKey: true,
  secretKey: true,
  token: true,
  hooks: true,
  wait: true,
});

export const TLS_OPTIONS = namesOf<TlsOptions>({ ca: true, cert: true, key: true, passphrase: true, servername: true });

export const HOOK_NAMES = namesOf<Hooks>({ send: true, consume: true });

export const PRODUCER_OPTIONS = namesOf<ProducerOptions>({
  group: true,
  timeout: true,
  retries: true,
  compress: true,
  check: true,
});

export const MESSAGE_FIELDS = namesOf<OutgoingMessage>({
  topic: true,
  lite: true,
  body: true,
  tag: true,
  keys: true,
  properties: true,
  delay: true,
  deliverAt: true,
  priority: true,
  idempotencyKey: true,
  delayLevel: true,
});

/** Returns true if `message` has only the most common fields. This is several times faster than `warnUnknown`. */
export function hasOnlyCommonFields(message: OutgoingMessage): boolean {
  for (const name in message) {
    if (name !== "topic" && name !== "body" && name !== "tag" && name !== "keys" && name !== "properties") return false;
  }
  return true;
}

export const SEND_OPTIONS = namesOf<SendOptions>({
  by: true,
  signal: true,
  queue: true,
  oneway: true,
  until: true,
  dedupKey: true,
});

export const BATCH_OPTIONS = namesOf<Omit<SendOptions, "oneway" | "until" | "dedupKey">>({
  by: true,
  signal: true,
  queue: true,
});

export const TRANSACTION_OPTIONS = namesOf<TransactionOptions>({ by: true });

export const REQUEST_OPTIONS = namesOf<RequestOptions>({ timeout: true, signal: true });

export const CONSUMER_OPTIONS = namesOf<Omit<ConsumerFields, symbol>>({
  group: true,
  tags: true,
  sql: true,
  from: true,
  signal: true,
  prefetch: true,
  prefetchBytes: true,
  broadcast: true,
  ordered: true,
  retries: true,
  allocate: true,
  lite: true,
  gap: true,
  revoked: true,
  trouble: true,
});

export const RUN_OPTIONS = namesOf<RunOptions>({ concurrency: true, delay: true, timeout: true, failed: true });

export const RUN_BATCH_OPTIONS = namesOf<RunBatchOptions>({
  size: true,
  wait: true,
  concurrency: true,
  delay: true,
  timeout: true,
  failed: true,
});

export const CLOSE_OPTIONS = namesOf<CloseOptions>({ timeout: true });

export const ADMIN_OPTIONS = namesOf<AskOptions>({ signal: true });

export const TOPIC_OPTIONS = namesOf<TopicOptions>({
  signal: true,
  readQueues: true,
  writeQueues: true,
  perm: true,
  broker: true,
});

export const QUERY_OPTIONS = namesOf<QueryOptions>({ signal: true, unique: true, from: true, to: true, max: true });

export const WORKER_OPTIONS = namesOf<JobWorkerOptions>({
  group: true,
  concurrency: true,
  retries: true,
  backoff: true,
  lease: true,
  timeout: true,
  failed: true,
  tags: true,
  sql: true,
  signal: true,
  trouble: true,
});
