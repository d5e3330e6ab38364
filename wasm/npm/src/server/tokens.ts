// Verifies the signatures of tokens (JWTs), as native/src/jwt does. Core checks their claims.
//
// Invariants:
// - Only the options supply keys. The `jku`, `jwk`, `x5u` and `x5c` headers of a token are ignored.
// - A public key never serves as an HMAC secret.
// - A refusal never quotes the token or any part of it.

import { UsageError } from "../errors.js";
import { namesOf } from "../unknown-options.js";
import { compactVerify, decodeProtectedHeader } from "../vendor/jose.js";
import { ALGORITHMS, type Algorithm, KeySet } from "./keys.js";
import type { TokenOptions, TokenPolicy } from "./types.js";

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
      verifier.#secret = await crypto.subtle.importKey("raw", bytes, { name: "HMAC", hash: "SHA-256" }, false, [
        "verify",
      ]);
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
    const header = parseHeader(token.trim());
    if (header === undefined) return MALFORMED;
    const keys = await this.#findKeys(header.algorithm, header.keyId);
    if (typeof keys === "string") return keys;
    for (const key of keys) {
      const verified = await compactVerify(token.trim(), key).catch(() => undefined);
      if (verified !== undefined) return decodeClaims(verified.payload);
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

function parseHeader(token: string): { algorithm: Algorithm; keyId: string | undefined } | undefined {
  try {
    const { alg, kid, crit } = decodeProtectedHeader(token);
    const algorithm = ALGORITHMS.find((name) => name === (alg === "Ed25519" ? "EdDSA" : alg));
    const isValid = /^[\w-]+\.[\w-]+\.[\w-]+$/.test(token) && crit === undefined && typeof (kid ?? "") === "string";
    return isValid && algorithm !== undefined ? { algorithm, keyId: kid ?? undefined } : undefined;
  } catch {
    return undefined;
  }
}

function decodeClaims(payload: Uint8Array): { claims: string } | string {
  try {
    // Replacing invalid bytes could give two subjects one name.
    return { claims: new TextDecoder("utf-8", { fatal: true }).decode(payload) };
  } catch {
    return MALFORMED;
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
