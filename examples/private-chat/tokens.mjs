// Issues the JWTs that Skylark verifies. An app with an identity provider uses that provider's tokens instead.

import { createHmac } from "node:crypto";

export const ISSUER = "chat-example";
export const AUDIENCE = "skylark";

/**
 * Returns an HS256 token for a user.
 *
 * @param {string} user
 * @param {string} secret The server's `tokenSecret`.
 * @param {number} seconds The token's lifetime.
 * @param {readonly string[]} [grants] The lite topics that the user may read and write, as PARENT/NAME.
 */
export function issueToken(user, secret, seconds, grants) {
  const header = { alg: "HS256", typ: "JWT" };
  const now = Date.now() / 1000;
  const claims = {
    sub: user,
    iss: ISSUER,
    aud: AUDIENCE,
    // After `disconnectSubject`, Skylark accepts only tokens with a later `iat`.
    iat: now,
    exp: Math.ceil(now) + seconds,
    skylark: grants && { read: grants, write: grants },
  };
  const signed = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", secret).update(signed).digest("base64url")}`;
}
