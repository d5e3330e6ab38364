"use client";

// Starts each of the package's workers. The test writes the README's tab example to readme.js.

import { useEffect, useState } from "react";
import { startTabCluster } from "skylark-mq/tab";
import { runExample } from "./readme.js";

export default function Page() {
  const [result, setResult] = useState("");
  useEffect(() => {
    run().then(setResult, (error) => setResult(String(error)));
  }, []);
  return result && <output>{result}</output>;
}

/** @returns {Promise<string>} */
async function run() {
  await runExample();

  const preset = await startTabCluster({ preset: "masters", persist: false });
  await (await preset.connect()).producer().send({ topic: "t", body: "x" });
  await preset.close();

  // The center refuses a bridge without credentials, so the message stays in the backlog.
  const to = new URLSearchParams(location.search).get("center");
  const edge = await startTabCluster({ persist: false, bridge: { name: "next", to, out: ["t"] } });
  await (await edge.connect()).producer().send({ topic: "t", body: "x" });
  return new Promise((resolve) => {
    setInterval(() => {
      const [{ state, lag, error }] = edge.bridge.topics;
      if (state === "stopped") resolve(error);
      else if (lag > 0) resolve("passed");
    }, 20);
  });
}
