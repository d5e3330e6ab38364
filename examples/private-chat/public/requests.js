// Requests to the backend, and retries.

import { UsageError } from "skylark-mq";
import { showError } from "./dom.js";

const RETRY_MS = 1000;

/**
 * @param {"GET" | "POST" | "DELETE"} method
 * @param {string} path
 * @param {Record<string, string>} [query]
 */
export async function request(method, path, query) {
  const response = await fetch(`${path}?${new URLSearchParams(query)}`, { method });
  // The session has ended, so the reload shows the sign-in form.
  if (response.status === 401) location.reload();
  if (!response.ok) throw new Error((await response.text()) || `The backend responded with ${response.status}.`);
  return response;
}

/** The client calls this function when it connects, and before each token expires. Null closes the client. */
export async function fetchToken() {
  const response = await fetch("/token", { method: "POST" });
  if (response.status === 401) {
    location.reload();
    return null;
  }
  if (!response.ok) throw new Error(`The backend responded with ${response.status}.`);
  return response.text();
}

/**
 * Repeats `action` until it succeeds, and shows its error in the meantime.
 *
 * @template T
 * @param {() => Promise<T>} action
 * @returns {Promise<T>}
 */
export async function retry(action) {
  for (let hasFailed = false; ; hasFailed = true) {
    try {
      const result = await action();
      if (hasFailed) showError("");
      return result;
    } catch (error) {
      if (error instanceof UsageError) throw error;
      showError(error);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}
