// The public keys that verify tokens: a JSON Web Key Set (RFC 7517), given directly or at a URL. The rules match
// native/src/jwt.
//
// Invariants: each key verifies one algorithm, one download runs at a time, downloads start at least `MIN_INTERVAL_MS`
// apart, and a failed download keeps the previous keys.

import { UsageError } from "../errors.js";
import { base64url, importJWK } from "../vendor/jose.js";

/** Maximum size of a key set in bytes. */
const MAX_BYTES = 1 << 20;
/** Maximum number of keys that are tried for a token without a key ID. */
const MAX_CANDIDATES = 4;
/** Minimum time between two downloads. Anyone can trigger one by presenting a token with an unknown key ID. */
const MIN_INTERVAL_MS = 10_000;
/** The age at which keys are downloaded again. It bounds the time for which a withdrawn key is accepted. */
const MAX_AGE_MS = 300_000;
const DOWNLOAD_TIMEOUT_MS = 5000;
/** Maximum time that a token waits for a download if the previous key set has its key. */
const REFRESH_WAIT_MS = 1000;
const CERTIFICATES =
  "it has X.509 certificates instead of JSON Web Keys; for Firebase, use https://www.googleapis.com/service_accounts/v1/jwk/securetoken@system.gserviceaccount.com";
const NO_KEYS = "it has no public signing key for RS256 (2048 bits or more), ES256 or EdDSA";

export const ALGORITHMS = ["HS256", "RS256", "ES256", "EdDSA"] as const;

export type Algorithm = (typeof ALGORITHMS)[number];

interface PublicKey {
  readonly id: string | undefined;
  readonly algorithm: Algorithm;
  readonly key: CryptoKey;
}

export class KeySet {
  readonly #url: URL | undefined;
  #keys: readonly PublicKey[];
  /** The time at which the last download ended. */
  #loadedAt = Number.NEGATIVE_INFINITY;
  #loading: Promise<void> | undefined;

  /** Validates the `tokens.jwks` option. Does not access the network. */
  static async open(jwks: unknown): Promise<KeySet> {
    if (typeof jwks === "string" || jwks instanceof URL) return new KeySet(parseUrl(String(jwks)), []);
    const keys = await parseKeys(jwks).catch((error: Error) => {
      throw invalid(error.message);
    });
    if (keys.length === 0) throw invalid(NO_KEYS);
    return new KeySet(undefined, keys);
  }

  private constructor(url: URL | undefined, keys: readonly PublicKey[]) {
    this.#url = url;
    this.#keys = keys;
  }

  get isEmpty(): boolean {
    return this.#keys.length === 0;
  }

  /** Returns the keys that may have signed a token. Downloads the key set first if it is old or has no such key. */
  async find(algorithm: Algorithm, id: string | undefined): Promise<CryptoKey[]> {
    if (!this.#keys.some((key) => key.algorithm === algorithm && (id === undefined || key.id === id))) {
      await this.#reload();
    } else if (this.#url !== undefined && Date.now() - this.#loadedAt >= MAX_AGE_MS) {
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, REFRESH_WAIT_MS);
        void this.#reload().then(() => resolve(clearTimeout(timer)));
      });
    }
    return this.#candidates(algorithm, id);
  }

  #candidates(algorithm: Algorithm, id: string | undefined): CryptoKey[] {
    const matches = (key: PublicKey): boolean =>
      key.algorithm === algorithm && (id === undefined || key.id === undefined || key.id === id);
    const keys = this.#keys.filter(matches);
    return keys.slice(0, MAX_CANDIDATES).map(({ key }) => key);
  }

  async #reload(): Promise<void> {
    // The absolute value lets downloads continue after the clock was set back.
    if (this.#url === undefined || Math.abs(Date.now() - this.#loadedAt) < MIN_INTERVAL_MS) return;
    this.#loading ??= this.#load(this.#url);
    await this.#loading;
  }

  async #load(url: URL): Promise<void> {
    try {
      this.#keys = await parseKeys(await download(url));
      if (this.isEmpty) console.warn(`skylark-mq: tokens.jwks verifies no tokens: ${NO_KEYS}`);
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      console.warn(
        `skylark-mq: cannot load tokens.jwks from ${url.host}: ${reason}; keeping the previous keys, if any`,
      );
    }
    this.#loadedAt = Date.now();
    this.#loading = undefined;
  }
}

function parseUrl(text: string): URL {
  if (!URL.canParse(text)) throw invalid("expected an https URL or a key set; to use a file, pass its parsed JSON");
  const url = new URL(text);
  if (url.username !== "" || url.password !== "")
    throw invalid("the URL has credentials; a key set is public, so remove them");
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  if (url.protocol === "https:" || (url.protocol === "http:" && isLoopback)) return url;
  throw invalid("use https; http is allowed only for localhost and loopback addresses");
}

async function download(url: URL): Promise<unknown> {
  const signal = AbortSignal.timeout(DOWNLOAD_TIMEOUT_MS);
  const { status, body } = await fetch(url, { redirect: "manual", headers: { Accept: "application/json" }, signal });
  const reader = body?.getReader();
  try {
    if (status >= 300 && status < 400) throw new Error(`status ${status} (redirects are not followed)`);
    if (status !== 200 || reader === undefined) throw new Error(`status ${status}`);
    const decoder = new TextDecoder();
    let [text, bytes] = ["", 0];
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      bytes += part.value.length;
      if (bytes > MAX_BYTES) throw new Error(`it is larger than ${MAX_BYTES} bytes`);
      text += decoder.decode(part.value, { stream: true });
    }
    return JSON.parse(text);
  } finally {
    reader?.cancel().catch(() => undefined);
  }
}

/** Parses a key set or a single key. Skips keys of other types and uses, because a provider's set may contain any. */
async function parseKeys(json: unknown): Promise<PublicKey[]> {
  const { keys, kty, jwks_uri: uri } = (json ?? {}) as Record<string, unknown>;
  if (!Array.isArray(keys) && typeof kty !== "string") {
    if (JSON.stringify(json).includes("BEGIN CERTIFICATE")) throw new Error(CERTIFICATES);
    const isDiscovery = typeof uri === "string";
    throw new Error(isDiscovery ? "it is an OpenID discovery document; use its jwks_uri" : "expected { keys: [...] }");
  }
  const parsed = await Promise.allSettled((Array.isArray(keys) ? keys : [json]).map(parseKey));
  return parsed.flatMap((result) => (result.status === "fulfilled" ? (result.value ?? []) : []));
}

async function parseKey(jwk: JsonWebKey & { kid?: unknown }): Promise<PublicKey | undefined> {
  const { kty = "", crv = "", n = "", e = "", x = "", y = "", alg, use = "sig", key_ops = ["verify"], kid } = jwk;
  let algorithm: Algorithm;
  let members: JsonWebKey;
  if (kty === "RSA") {
    // Some issuers publish the modulus with a leading zero byte.
    const padded = base64url.decode(n);
    const modulus = padded.subarray(padded.findIndex((byte) => byte !== 0));
    if (modulus.length < 256 || modulus.length > 1024) return undefined;
    [algorithm, members] = ["RS256", { kty, n: base64url.encode(modulus), e }];
  } else if (kty === "EC" && crv === "P-256") {
    [algorithm, members] = ["ES256", { kty, crv, x, y }];
  } else if (kty === "OKP" && crv === "Ed25519") {
    [algorithm, members] = ["EdDSA", { kty, crv, x }];
  } else {
    return undefined;
  }
  const isForAlgorithm = alg === undefined || alg === algorithm || (algorithm === "EdDSA" && alg === "Ed25519");
  if (!isForAlgorithm || use !== "sig" || !key_ops.includes("verify")) return undefined;
  const key = (await importJWK(members, algorithm)) as CryptoKey;
  return { id: typeof kid === "string" ? kid : undefined, algorithm, key };
}

function invalid(reason: string): UsageError {
  return new UsageError(`invalid option tokens.jwks: ${reason}`);
}
