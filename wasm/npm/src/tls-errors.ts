// Adds a remedy to the TLS errors of Node, which name only the cause.

const REMEDIES: readonly (readonly [code: RegExp, remedy: string])[] = [
  [/SELF_SIGNED|^UNABLE_TO_/, "pass the CA that signed the server's certificate (--tls-cert) as the ca option"],
  [/ALTNAME_INVALID/, "add the address to the server's certificate, or set the tls.servername option"],
  [/^CERT_HAS_EXPIRED/, "renew the server's certificate"],
  [
    /ALERT_(CERTIFICATE_REQUIRED|BAD_CERTIFICATE|UNKNOWN_CA)/,
    "pass a client certificate that the server trusts as the tls.cert and tls.key options",
  ],
  [/WRONG_VERSION_NUMBER|^EPROTO$/, "enable TLS on the server (--tls), or connect without TLS"],
];

/** Returns the message of `error`, with a remedy if it is a TLS failure. */
export function withTlsRemedy(error: { readonly message: string; readonly code?: string }): string {
  // Node names the host only in a reset that ends a TLS handshake.
  const code = error.code === "ECONNRESET" && "host" in error ? "EPROTO" : (error.code ?? "");
  const remedy = REMEDIES.find(([codes]) => codes.test(code))?.[1];
  return remedy === undefined ? error.message || code : `${error.message.trim()}; ${remedy}`;
}
