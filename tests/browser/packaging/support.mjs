// Runs build tools and the programs that they make from backend.ts.

import { execFile } from "node:child_process";

/**
 * Returns the environment for one run of backend.ts.
 *
 * @param {Awaited<ReturnType<typeof import("../token-support.mjs").startTokenServer>>} server
 * @param {string} user A name that no other run uses.
 * @returns {Record<string, string>}
 */
export function backendEnv({ url, admin, token }, user) {
  return { BACKEND: JSON.stringify({ url, admin, user, token: token(user) }) };
}

/**
 * Runs Node and returns its output. Rejects unless the process exits successfully by itself.
 *
 * @param {string} cwd
 * @param {string[]} args
 * @param {Record<string, string>} [env]
 * @returns {Promise<string>}
 */
export function runNode(cwd, args, env) {
  const options = { cwd, env: { PATH: process.env.PATH, NO_COLOR: "1", ...env }, timeout: 300_000 };
  return new Promise((resolve, reject) => {
    execFile(process.execPath, args, options, (error, stdout, stderr) => {
      if (error) reject(new Error(error.message + stdout));
      else resolve(stdout + stderr);
    });
  });
}
