// The public types for TLS connections.

/** The contents of a PEM file. */
export type Pem = string | Uint8Array;

/** TLS options for `tcp://` addresses, and for `wss://` addresses in Node. */
export interface TlsOptions {
  /** The CA certificates that verify servers. Takes precedence over the `ca` option of `connect`. */
  ca?: Pem | readonly Pem[] | undefined;
  /** The client's certificate chain, for servers that require mutual TLS. */
  cert?: Pem | undefined;
  /** The private key of `cert`. */
  key?: Pem | undefined;
  /** The passphrase of an encrypted `key`. */
  passphrase?: string | undefined;
  /**
   * The name that the certificates of all NameServers and brokers must contain. Default: the host of each server's
   * address, which for brokers is often an IP address.
   */
  servername?: string | undefined;
}
