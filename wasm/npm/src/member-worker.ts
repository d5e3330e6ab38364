// The script of a worker that is one machine of several: a NameServer or a broker, which dials others through the page. See preset.ts.

import { isClientGone } from "./client-presence.js";
import type { Hello } from "./connect-types.js";
import { attend } from "./crew.js";
import { listeners, start as run } from "./load.js";
import type { FromMember, ToMember } from "./preset.js";
// Not loaded when it is needed: bundlers that make a worker one classic script, as Vite before 8, refuse that.
import * as glue from "./wasm/broker.js";

attend<ToMember, FromMember>((parent) => {
  const fail = (error: unknown): void => parent.postMessage({ failed: error instanceof Error ? error.message : String(error) });
  listeners.add(fail);
  let member: glue.ClusterNode;
  let queue = Promise.resolve();
  /** Runs steps in order, so that each one waits while the node starts or restarts. */
  const enqueue = (step: () => unknown): void => {
    queue = queue.then(step).then(() => undefined);
    queue.catch(fail);
  };
  const dial = (address: string, port: MessagePort): void => parent.postMessage({ dial: { address, port } satisfies Hello }, [port]);
  let isResyncing = false;
  const on = (event: glue.MemberEvent): void => {
    if (event.kind === "locksWanted") {
      void isClientGone(event.holder).then((isGone) => isGone && enqueue(() => member.releaseLocks(event.holder)));
    } else if (event.kind !== "resync") {
      parent.postMessage({ event });
    } else if (!isResyncing) {
      isResyncing = true;
      enqueue(async () => {
        member = await member.resync(event.resync);
        isResyncing = false;
      });
    }
  };
  parent.onmessage = ({ data }) => enqueue(async () => {
    if ("start" in data) {
      const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
      await run(glue, data.module);
      member = await glue.ClusterNode.start({ ...data.start, seed }, dial, on);
    } else if ("link" in data) {
      member.accept(data.link.address, data.link.port, data.link.from);
    } else if ("ended" in data) {
      member.forget(data.ended);
    } else {
      await member.stop();
      parent.postMessage({ stopped: true });
    }
  });
});
