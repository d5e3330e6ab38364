// The npm package connects with TLS from Node, and its TLS errors name a remedy.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { openCommands } from "../../target/npm/skylark-mq/commands.js";
import { connect } from "../../target/npm/skylark-mq/index.js";
import { folder, startGateway, startServer } from "./support.mjs";

const home = folder();
after(home.remove);

/**
 * Creates a certificate. Without `altName`, it is the CA that signs the others.
 *
 * @param {string} name
 * @param {string} [altName]
 */
function createCertificate(name, altName) {
  const [certPath, keyPath] = [join(home.path, `${name}.pem`), join(home.path, `${name}.key`)];
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=${name}`;
  const leaf = ` -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=${altName}`;
  const args = [...(altName === undefined ? request : request + leaf).split(" "), "-out", certPath, "-keyout", keyPath];
  execFileSync("openssl", args, { cwd: home.path, stdio: "pipe" });
  return { certPath, keyPath, cert: readFileSync(certPath), key: readFileSync(keyPath, "utf8") };
}

/**
 * @param {{ certPath: string, keyPath: string }} certificate
 * @param {string[]} flags
 */
async function startTlsServer({ certPath, keyPath }, ...flags) {
  const server = await startServer("--tls-cert", certPath, "--tls-key", keyPath, ...flags);
  after(() => server.stop());
  return server;
}

const { cert: ca, certPath: caPath } = createCertificate("ca");
const { cert, key } = createCertificate("client", "DNS:client.test");
const server = await startTlsServer(createCertificate("server", "IP:127.0.0.1"), "--tls", "enforcing");
const mutualFlags = ["--tls-client-ca", caPath, "--tls-server-need-client-auth", "require"];
const mutual = await startTlsServer(createCertificate("mutual", "DNS:mq.test"), ...mutualFlags);
const servername = "mq.test";

/**
 * @param {string} url
 * @param {object} options
 */
async function sendOne(url, options) {
  const client = await connect(url, { timeout: 20_000, ...options });
  try {
    assert.equal((await client.producer().send({ topic: "tls", body: "x" })).status, "SEND_OK");
  } finally {
    await client.close();
  }
}

for (const scheme of ["tcp", "wss"]) {
  test(`${scheme}:// verifies the server with ca`, async () => {
    const url = `${scheme}://${server.namesrv}`;
    await sendOne(url, { ca });
    assert.notEqual(await (await openCommands(url, { ca })).run("topicList"), undefined);
    const untrusted = { message: /certificate.*; pass the CA .* as the ca option/, retryable: false };
    await assert.rejects(sendOne(url, { tls: true }), untrusted);
    await assert.rejects((await openCommands(url, { tls: true })).run("topicList"), untrusted.message);
  });

  test(`${scheme}:// supports servername and a client certificate`, async () => {
    const url = `${scheme}://${mutual.namesrv}`;
    await sendOne(url, { tls: { ca: [ca], cert, key, servername } });
    await assert.rejects(sendOne(url, { ca, tls: { cert, key } }), /set the tls.servername option/);
    await assert.rejects(sendOne(url, { ca, tls: { servername } }), /tls.cert and tls.key options/);
  });
}

test("a client and a server that disagree about TLS get a remedy", async (t) => {
  await assert.rejects(sendOne(`tcp://${server.namesrv}`, {}), /use wss:\/\/ or the tls option/);
  const plain = await startServer("--tls", "disabled");
  t.after(() => plain.stop());
  await assert.rejects(sendOne(`tcp://${plain.namesrv}`, { ca }), /enable TLS on the server/);

  const warn = t.mock.method(console, "warn", () => undefined);
  await sendOne(`ws://${plain.namesrv}`, { ca });
  assert.match(warn.mock.calls[0].arguments[0], /do not encrypt a ws:\/\/ connection/);
});

test("a gateway verifies a broker's certificate against the advertised host name", async (t) => {
  const certificate = createCertificate("named", "DNS:localhost");
  /** @param {string} advertised */
  async function sendThroughGateway(advertised) {
    const { namesrv } = await startTlsServer(certificate, "--tls", "enforcing", "--advertise", advertised);
    const flags = ["--allow", "127.0.0.1", "--tls", "--tls-ca", caPath];
    const gateway = await startGateway({ namesrv: namesrv.replace("127.0.0.1", "localhost") }, ...flags);
    t.after(() => gateway.stop());
    await sendOne(gateway.playground, {});
  }
  await sendThroughGateway("localhost");
  await assert.rejects(sendThroughGateway("127.0.0.1"), { name: "ConnectionError" });
});

test("invalid TLS options are usage errors", async () => {
  const cases = [
    [{ ca: caPath }, /contents instead of its path/],
    [{ ca, tls: false }, /tls is false/],
    [{ tls: "yes" }, /expected true, false or an object/],
    [{ tls: { cert } }, /both tls.cert and tls.key/],
    [{ tls: { cert: ca, key } }, /key belongs to cert/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(connect(`tcp://${server.namesrv}`, options), { name: "UsageError", message });
  }
});
