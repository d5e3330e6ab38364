// The public types of clients that authenticate with a token.

import type { Client, ConnectOptions } from "./types.js";

/**
 * Returns a current JWT of at most 16 KiB, for example from your backend or identity provider. `null` means that the user
 * is signed out: `connect` then rejects, and a connected client closes.
 */
export type TokenProvider = () => string | null | PromiseLike<string | null>;

/** The options of `connect` for a client that authenticates with a token. */
export interface TokenConnectOptions extends Omit<ConnectOptions, "token" | "accessKey" | "secretKey"> {
  /**
   * A JWT, or a function that returns one. The client calls the function in `connect` and again before each token
   * expires, and renews its connections without closing them. All tokens of one client must have the same `sub` claim.
   */
  token: string | TokenProvider | undefined;
  /** Not allowed together with `token`. */
  accessKey?: undefined;
  /** Not allowed together with `token`. */
  secretKey?: undefined;
}

/** A client that authenticates with a token. */
export interface TokenClient extends Client {
  /**
   * The user's subject name, which is the value of `${sub}` in ACL policies. It is `liteName` of the token's `sub` claim,
   * or of the claims in the server's `tokenSubjectClaims`, joined by "/".
   */
  readonly subject: string;
  /**
   * Calls the token function now, for example after the user's grants have changed. Resolves when every connected server
   * has accepted the token, or when the client has closed because the user is signed out.
   */
  refreshToken(): Promise<void>;
}
