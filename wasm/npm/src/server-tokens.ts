// Verifies tokens (JWTs) with WebCrypto. The rules match native/src/jwt, and docs/operate/tokens.md states them.
//
// Invariants:
// - Only the options supply keys. The `jku`, `jwk`, `x5u` and `x5c` headers of a token are ignored.
// - A public key never serves as an HMAC secret.
// - A refusal never quotes the token or any part of it.

import { UsageError } from "./errors.js";
import { liteName } from "./lite-name.js";
import { ALGORITHMS, type Algorithm, fromBase64Url, KeySet } from "./server-keys.js";
import type { TokenOptions, TokenPolicy } from "./server-types.js";
import { namesOf } from "./unknown-options.js";

const MAX_TOKEN_BYTES = 8192;
const MIN_SECRET_BYTES = 32;
const MAX_SUBJECT_BYTES = 255;
const MAX_LIFETIME_MS = 24 * 3_600_000;
/** Maximum lead of the issuer's clock over the server's. The leeway never extends a token's expiry. */
const LEEWAY_MS = 60_000;
const MALFORMED = "it is not a JWT that is signed with HS256, RS256, ES256 or EdDSA";

const OPTION_NAMES = namesOf<TokenOptions>({
  secret: true,
  jwks: true,
  issuer: true,
  audience: true,
  policies: true,
  maxConnections: true,
});
const POLICY_FIELDS = namesOf<TokenPolicy>({ resource: true, actions: true, decision: true });

/** A valid token's subject and expiry. */
export interface Identity {
  /** The `sub` claim. */
  readonly id: string;
  /** The subject name, which `${sub}` stands for in a policy. */
  readonly name: string;
  /** In ms since 1970. */
  readonly expiresAt: number;
}

type Fields = Readonly<Record<string, unknown>>;

export class TokenVerifier {
  /** The policies as the body of a `CreateAcl` request. Core validates their resources and actions. */
  readonly policies: string;
  readonly maxConnections: number;
  readonly #issuer: string | undefined;
  readonly #audience: string | undefined;
  #secret: CryptoKey | undefined;
  #keys: KeySet | undefined;

  /** Validates the `tokens` option. Does not access the network. */
  static async open(options: TokenOptions): Promise<TokenVerifier> {
    checkFields(options, "tokens", OPTION_NAMES);
    const verifier = new TokenVerifier(options);
    const { secret, jwks } = options;
    if (secret === undefined && jwks === undefined)
      throw invalid("tokens", "a secret or a jwks, but both are undefined");
    if (secret !== undefined) {
      const bytes = new TextEncoder().encode(typeof secret === "string" ? secret : "");
      if (bytes.length < MIN_SECRET_BYTES) {
        const example = "such as the output of `openssl rand -hex 32`";
        throw invalid("tokens.secret", `random text of at least ${MIN_SECRET_BYTES} bytes, ${example}`);
      }
      verifier.#secret = await crypto.subtle.importKey("raw", bytes, ALGORITHMS.HS256, false, ["verify"]);
    }
    if (jwks !== undefined) verifier.#keys = await KeySet.open(jwks);
    return verifier;
  }

  private constructor({ issuer, audience, policies, maxConnections = 32 }: TokenOptions) {
    for (const [name, value] of Object.entries({ issuer, audience })) {
      if (value === "" || typeof (value ?? "") !== "string") throw invalid(`tokens.${name}`, "a non-empty string");
    }
    if (!Number.isInteger(maxConnections) || maxConnections < 1) {
      throw invalid("tokens.maxConnections", "a positive integer");
    }
    this.policies = encodePolicies(policies);
    this.maxConnections = maxConnections;
    this.#issuer = issuer;
    this.#audience = audience;
  }

  /** Returns the token's identity, or the reason to refuse the token. */
  async verify(token: string): Promise<Identity | string> {
    if (token.length > MAX_TOKEN_BYTES) {
      return `it has ${token.length} bytes, but the limit is ${MAX_TOKEN_BYTES}; remove claims from it`;
    }
    const parsed = parse(token.trim());
    if (parsed === undefined) return MALFORMED;
    const { algorithm, keyId, signed, signature, claims } = parsed;
    const keys = await this.#findKeys(algorithm, keyId);
    if (typeof keys === "string") return keys;
    for (const key of keys) {
      // Some runtimes throw on a signature of the wrong length.
      const isValid = await crypto.subtle.verify(ALGORITHMS[algorithm], key, signature, signed).catch(() => false);
      if (isValid) return this.#checkParties(claims) ?? identityOf(claims, Date.now());
    }
    return "its signature is wrong; sign it with the key in tokens.secret or tokens.jwks";
  }

  async #findKeys(algorithm: Algorithm, keyId: string | undefined): Promise<CryptoKey[] | string> {
    if (algorithm === "HS256") {
      return this.#secret ? [this.#secret] : "it is signed with HS256, but the server has no tokens.secret";
    }
    if (this.#keys === undefined) return "it is signed with a private key, but the server has no tokens.jwks";
    const keys = await this.#keys.find(algorithm, keyId);
    if (keys.length > 0) return keys;
    return this.#keys.isEmpty
      ? "the server has not loaded its signing keys (tokens.jwks); retry later, and see the server's log"
      : "no key in tokens.jwks has its key ID (kid) and algorithm; publish the key before signing with it";
  }

  #checkParties({ iss, aud }: Fields): string | undefined {
    if (this.#issuer !== undefined && iss !== this.#issuer) {
      return "its issuer (iss) is missing or differs from tokens.issuer";
    }
    const isForServer = this.#audience === undefined ? aud === undefined : [aud].flat().includes(this.#audience);
    return isForServer ? undefined : "its audience (aud) is missing or differs from tokens.audience";
  }
}

interface ParsedToken {
  readonly algorithm: Algorithm;
  readonly keyId: string | undefined;
  readonly signed: Uint8Array<ArrayBuffer>;
  readonly signature: Uint8Array<ArrayBuffer>;
  readonly claims: Fields;
}

function parse(token: string): ParsedToken | undefined {
  const [, header = "", payload = "", signature = ""] = /^([\w-]+)\.([\w-]+)\.([\w-]+)$/.exec(token) ?? [];
  const decode = (part: string): Fields => ({
    ...JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(fromBase64Url(part))),
  });
  try {
    const { alg, kid, crit } = decode(header);
    const isSupported = typeof alg === "string" && Object.hasOwn(ALGORITHMS, alg) && crit === undefined;
    if (!isSupported || typeof (kid ?? "") !== "string") return undefined;
    return {
      algorithm: alg as Algorithm,
      keyId: (kid ?? undefined) as string | undefined,
      signed: new TextEncoder().encode(`${header}.${payload}`),
      signature: fromBase64Url(signature),
      claims: decode(payload),
    };
  } catch {
    return undefined;
  }
}

async function identityOf({ sub, exp, nbf }: Fields, now: number): Promise<Identity | string> {
  if (typeof exp !== "number") return "it has no expiry time; set its exp claim to a number of seconds since 1970";
  const expiresAt = Math.trunc(exp * 1000);
  if (expiresAt <= now) return `it expired ${Math.trunc((now - expiresAt) / 1000)} s ago; get a new token`;
  if (expiresAt - now > MAX_LIFETIME_MS + LEEWAY_MS) {
    return "it expires more than 24 hours from now; shorten its lifetime, and give exp in seconds";
  }
  if (nbf !== undefined && (typeof nbf !== "number" || nbf * 1000 - now > LEEWAY_MS)) {
    return "it is not valid yet (nbf); check the clocks of the issuer and the server";
  }
  // All unpaired surrogates (Cs) encode to the same UTF-8, so different subjects would get the same name.
  const isText = typeof sub === "string" && /^[^\p{Cc}\p{Cs}]+$/u.test(sub);
  if (!isText || new TextEncoder().encode(sub).length > MAX_SUBJECT_BYTES) {
    return `its subject (sub) must be a string of 1 to ${MAX_SUBJECT_BYTES} bytes without control characters`;
  }
  return { id: sub, name: await liteName(sub), expiresAt };
}

function encodePolicies(policies: readonly TokenPolicy[]): string {
  const example = '{ resource: "Topic:orders", actions: ["Pub"] }';
  if (!Array.isArray(policies) || policies.length === 0)
    throw invalid("tokens.policies", `a list such as [${example}]`);
  const resources = new Set<string>();
  const entries = policies.map((policy: TokenPolicy) => {
    checkFields(policy, "tokens.policies", POLICY_FIELDS);
    const { resource, actions, decision = "Allow" } = policy;
    if (typeof resource !== "string" || !Array.isArray(actions)) {
      throw invalid("tokens.policies", `entries such as ${example}`);
    }
    // Core would keep only the last policy for a resource.
    if (resources.has(resource)) throw invalid("tokens.policies", `each resource once, got "${resource}" twice`);
    resources.add(resource);
    return { resource, actions, decision };
  });
  return JSON.stringify({ policies: [{ policyType: "Custom", entries }] });
}

/** Throws on an unknown field. Ignoring a misspelled restriction would grant more access than the caller intended. */
function checkFields(given: unknown, option: string, known: readonly string[]): void {
  const expected = `an object with the fields ${known.join(", ")}`;
  if (typeof given !== "object" || given === null) throw invalid(option, expected);
  const unknown = Object.keys(given).find((name) => !known.includes(name));
  if (unknown !== undefined) throw invalid(option, `${expected}, got ${JSON.stringify(unknown)}`);
}

function invalid(option: string, expected: string): UsageError {
  return new UsageError(`invalid option ${option}: expected ${expected}`);
}
