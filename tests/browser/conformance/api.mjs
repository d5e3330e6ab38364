// Makes the requests of one conformance case, which has its own topic and a group of the same name.

import assert from "node:assert/strict";
import { readEvents } from "../../../target/npm/skylark-mq/http/events.js";
import { open } from "../http-support.mjs";
import { waitFor } from "../support.mjs";

export const KEYS = { accessKey: "backend", secretKey: "sécret:密码" };

/**
 * @typedef {RequestInit & { token?: string | null }} Init Without `token`, a request has the backend's keys.
 * @typedef {{ name: string, needs?: string[], run: (api: Api) => Promise<void> }} Case
 */

export class Api {
  #t;
  #hasUsers;
  #controller = new AbortController();
  /** A Request stops following its signal once it is garbage collected. */
  #requests = [];

  /**
   * @param {import("node:test").TestContext} t
   * @param {import("./hosts.mjs").Server & { start: () => Promise<unknown> }} server
   * @param {string} topic
   * @param {boolean} hasUsers
   */
  constructor(t, server, topic, hasUsers) {
    [this.#t, this.server, this.topic, this.#hasUsers] = [t, server, topic, hasUsers];
    this.group = `${topic}/groups/${topic}`;
    t.after(() => this.#controller.abort());
  }

  /** @param {import("skylark-mq/http").HttpClientOptions} [credentials] */
  client(credentials = this.#hasUsers ? KEYS : {}) {
    return open(this.#t, this.server.url, { token: undefined, fetch: this.server.fetch, ...credentials });
  }

  /** @param {Partial<import("skylark-mq/admin").GroupSettings>} settings */
  async setGroup(settings) {
    const { operator } = this.server;
    await operator.applyGroup(await operator.planGroup(this.topic, settings, { create: true }));
  }

  /**
   * @param {string} path The part of the URL after `/topics/`.
   * @param {Init} [init]
   */
  request(path, { token, ...init } = {}) {
    const { url, fetch = globalThis.fetch } = this.server;
    const request = new Request(`${url}/topics/${path}`, { method: "POST", signal: this.#controller.signal, ...init });
    if (this.#hasUsers && token !== null) {
      const keys = Buffer.from(`${KEYS.accessKey}:${KEYS.secretKey}`).toString("base64");
      request.headers.set("authorization", token ? `Bearer ${token}` : `Basic ${keys}`);
    }
    this.#requests.push(request);
    return fetch(request);
  }

  /**
   * Asserts that a request succeeds, and returns its JSON.
   *
   * @param {string} path
   * @param {Init} [init]
   */
  async post(path, init) {
    const response = await this.request(path, init);
    const text = await response.text();
    assert.equal(response.status, 200, `${path}: ${text}`);
    const body = JSON.parse(text);
    if (body.messages) assert.equal(response.headers.get("skylark-messages"), String(body.messages.length));
    return body;
  }

  /**
   * Asserts that a request fails, and returns the response's headers.
   *
   * @param {string} expected The status and the `error` field.
   * @param {string} path
   * @param {Init} [init]
   */
  async refuses(expected, path, init) {
    const response = await this.request(path, init);
    assert.match(response.headers.get("content-type") ?? "", /^application\/json/, `${path}: ${response.status}`);
    const { error, message } = await response.json();
    assert.equal(`${response.status} ${error}`, expected, `${path}: ${response.status} ${error}: ${message}`);
    assert.ok(message);
    return response.headers;
  }

  /** @param {string} body */
  send(body, query = "") {
    return this.post(`${this.topic}?${query}`, { body });
  }

  /** @returns {Promise<import("skylark-mq/http").Job[]>} */
  async receive(query = "") {
    return (await this.post(`${this.group}/receive?${query}`)).messages;
  }

  /**
   * @param {"ack" | "fail" | "extend"} action
   * @param {{ receipt: string }} job
   */
  settle(action, { receipt }, query = "") {
    return this.post(`${this.group}/${action}?receipt=${receipt}&${query}`);
  }

  /** Receives the next job, which becomes due within ten seconds. */
  async redelivery(query = "") {
    await this.server.advance?.(10_000);
    return (await this.receive(query))[0];
  }

  /**
   * Waits until the broker holds the case's first poll, which creates the group. The response to a later request does not
   * show that, because a busy server can serve an open connection long before it accepts a new one.
   */
  async waitForFirstPoll() {
    await waitFor(`the group ${this.topic}`, () => this.server.operator.describeGroup(this.topic).catch(() => false));
  }

  /** Asserts that a long poll ends without a job. */
  async assertEmpty(waitMs = 200) {
    const [jobs] = await Promise.all([this.receive(`waitMs=${waitMs}`), this.server.advance?.(waitMs + 1000)]);
    assert.deepEqual(jobs, []);
  }

  /**
   * Opens a stream, and returns a function that waits for its next event of a type.
   *
   * @param {string} path
   * @param {Init} [init]
   */
  async stream(path, init) {
    const response = await this.request(path, { method: "GET", ...init });
    if (!response.ok) assert.fail(`${path}: ${await response.text()}`);
    const events = [];
    readEvents(response, (chunk) => events.push(...chunk)).catch(() => undefined);
    return (type = "message") =>
      waitFor(`the event ${type} of ${path}`, () => {
        const index = events.findIndex(({ event = "message", data }) => data && event === type);
        return index >= 0 && events.splice(index, 1)[0];
      });
  }
}

/**
 * Asserts that `actual` has the fields of `expected`.
 *
 * @param {object | undefined} actual
 * @param {object} expected
 */
export function assertFields(actual, expected) {
  assert.deepEqual(actual, { ...actual, ...expected });
}
