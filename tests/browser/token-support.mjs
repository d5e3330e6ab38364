// A server that accepts tokens, set up by the chat example's own code.

import { join } from "node:path";
import { loadSecrets, provision } from "../../examples/private-chat/setup.mjs";
import { issueToken } from "../../examples/private-chat/tokens.mjs";
import { connectHere, folder, startServerIn } from "./support.mjs";

/** Starts the server. Its role may read the user's own lite topic of `inbox`, and send to all of them. */
export async function startTokenServer(...flags) {
  const home = folder();
  const config = join(home.path, "skylark.conf");
  const { tokenSecret, adminPassword } = loadSecrets(config);
  const start = (namesrv, broker) => startServerIn(home, namesrv, broker, "--config", config, ...flags);
  let server = await start("127.0.0.1:0", "127.0.0.1:0");
  const url = `ws://${server.namesrv}/ws`;
  await provision(url, adminPassword);
  return {
    url,
    admin: { accessKey: "admin", secretKey: adminPassword },
    token: (user, seconds = 600) => issueToken(user, tokenSecret, seconds),
    connect: (options) => connectHere({ playground: url }, { timeout: 20_000, ...options }),
    async restart() {
      await server.kill();
      server = await start(server.namesrv, server.broker);
    },
    stop: () => server.stop(),
  };
}
