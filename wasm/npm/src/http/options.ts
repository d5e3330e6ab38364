// Validates the options of `skylark-mq/http`.

import type { HttpClientOptions } from "./types.js";

/** Throws if `options` has a key that is not in the comma-separated `names`. */
export function checkOptions(options: object, names: string): void {
  const unknown = Object.keys(options).find((name) => !names.split(", ").includes(name));
  if (unknown) throw new TypeError(`unknown option ${unknown}; the options are ${names}`);
}

/** Throws unless a client can use `url` with `options`. */
export function checkClientOptions(url: URL, options: HttpClientOptions): void {
  if (!/^https?:$/.test(url.protocol)) throw new TypeError("the URL must start with http:// or https://");
  checkOptions(options, "token, accessKey, secretKey, fetch, onError, timeout, silenceTimeout");
  const { token, accessKey, secretKey, fetch, timeout, silenceTimeout } = options;
  for (const ms of [timeout, silenceTimeout]) {
    if (ms !== undefined && !(ms > 0 && ms < 2 ** 31)) throw new RangeError("a timeout must be 1 to 2^31 - 1 ms");
  }
  if (fetch && typeof fetch !== "function") throw new TypeError("the option fetch must be a function");
  if ((accessKey ?? secretKey) === undefined) return;
  if (!accessKey || !secretKey || token) throw new TypeError("pass either a token, or accessKey and secretKey");
  if (!isPrivate(url)) throw new TypeError("the URL would expose the secret key; use https:// or localhost");
}

/** Returns whether a request to `url` is encrypted or stays on this host. */
export function isPrivate({ protocol, hostname }: URL): boolean {
  return protocol === "https:" || /^(localhost|127\.[\d.]+|\[::1])$/.test(hostname);
}
