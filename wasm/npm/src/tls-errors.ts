// Adds a remedy to the TLS errors of Node, which name only the cause.

const REMEDIES: readonly (readonly [cause: RegExp, remedy: string])[] = [
  [
    /self.signed certificate|unable to verify the first certificate|unable to get (local )?issuer/i,
    "pass the CA that signed the server's certificate (--tls-cert) as the ca option",
  ],
  [/certificate's altnames/i, "add the address to the server's certificate, or set the tls.servername option"],
  [/certificate has expired/i, "renew the server's certificate"],
  [
    /alert (certificate required|bad certificate|unknown ca)/i,
    "pass a client certificate that the server trusts as the tls.cert and tls.key options",
  ],
  [/wrong version number|before secure TLS connection/i, "enable TLS on the server (--tls), or connect without TLS"],
];

/** Returns `message`, with a remedy if it describes a TLS failure. */
export function withTlsRemedy(message: string): string {
  const remedy = REMEDIES.find(([cause]) => cause.test(message))?.[1];
  return remedy === undefined ? message : `${message.trim()}; ${remedy}`;
}
