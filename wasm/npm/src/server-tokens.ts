// Verifies the signatures of tokens (JWTs) with WebCrypto, as native/src/jwt does. Core checks their claims.
//
// Invariants:
// - Only the options supply keys. The `jku`, `jwk`, `x5u` and `x5c` headers of a token are ignored.
// - A public key never serves as an HMAC secret.
// - A refusal never quotes the token or any part of it.

import { UsageError } from "./errors.js";
import { ALGORITHMS, type Algorithm, fromBase64Url, KeySet } from "./server-keys.js";
import type { TokenOptions, TokenPolicy } from "./server-types.js";
import { namesOf } from "./unknown-options.js";

const MAX_TOKEN_BYTES = 16_384;
const MIN_SECRET_BYTES = 32;
const MALFORMED = "it is not a JWT that is signed with HS256, RS256, ES256 or EdDSA";

const OPTION_NAMES = namesOf<TokenOptions>({
  secret: true,
  jwks: true,
  issuer: true,
  audience: true,
  requiredClaims: true,
  subjectClaims: true,
  role: true,
  policies: true,
  maxConnections: true,
});
const POLICY_FIELDS = namesOf<TokenPolicy>({ resource: true, actions: true, decision: true });

export class TokenVerifier {
  /** The options that core validates and applies. See `TokenRules` in wasm/src/access.rs. */
  readonly rules: Readonly<Record<string, string | undefined>>;
  readonly maxConnections: number;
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
    if (jwks !== undefined && !options.issuer) {
      throw invalid(
        "tokens.issuer",
        "the `iss` claim of your tokens, because other issuers may share the keys in jwks",
      );
    }
    return verifier;
  }

  private constructor(options: TokenOptions) {
    const { issuer, audience, requiredClaims, subjectClaims = "sub", role, policies, maxConnections = 32 } = options;
    for (const [name, value] of Object.entries({ issuer, audience, requiredClaims, subjectClaims, role })) {
      if (value === "" || typeof (value ?? "") !== "string") throw invalid(`tokens.${name}`, "a non-empty string");
    }
    if (!Number.isInteger(maxConnections) || maxConnections < 1) {
      throw invalid("tokens.maxConnections", "a positive integer");
    }
    this.rules = {
      role: role ?? "tokens",
      // Every user needs a password. This one is never revealed, so only a token gives access to the role.
      password: crypto.randomUUID(),
      policies: role !== undefined && policies === undefined ? undefined : encodePolicies(policies),
      issuer: issuer ?? "",
      audience: audience ?? "",
      requiredClaims: requiredClaims ?? "",
      subjectClaims,
    };
    this.maxConnections = maxConnections;
  }

  /** Returns the token's claims as JSON, or the reason to refuse the token. */
  async verify(token: string): Promise<{ claims: string } | string> {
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
      if (isValid) return { claims };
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
}

interface ParsedToken {
  readonly algorithm: Algorithm;
  readonly keyId: string | undefined;
  readonly signed: Uint8Array<ArrayBuffer>;
  readonly signature: Uint8Array<ArrayBuffer>;
  readonly claims: string;
}

function parse(token: string): ParsedToken | undefined {
  const [, header = "", payload = "", signature = ""] = /^([\w-]+)\.([\w-]+)\.([\w-]+)$/.exec(token) ?? [];
  const decode = (part: string): string => new TextDecoder("utf-8", { fatal: true }).decode(fromBase64Url(part));
  try {
    const { alg: name, kid, crit } = JSON.parse(decode(header));
    const alg: unknown = name === "Ed25519" ? "EdDSA" : name;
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

function encodePolicies(policies: TokenOptions["policies"]): string {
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
