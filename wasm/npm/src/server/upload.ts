// Reads the body of an HTTP request, and discards the rest of one that the broker has refused.

/** The limits on the time and the bytes that a refusal waits for. */
const DISCARD_MS = 3000;
const DISCARD_BYTES = 16 << 20;

export class Upload {
  readonly #request: Request;
  #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;

  constructor(request: Request) {
    this.#request = request;
  }

  /** Resolves with the next chunk, or with undefined at the end. */
  async read(): Promise<Uint8Array | undefined> {
    this.#reader ??= this.#request.body?.getReader();
    return (await this.#reader?.read())?.value;
  }

  /**
   * Reads to the end, within limits. A server such as workerd resets a connection that has unread input. The client
   * then gets a network error instead of the refusal.
   */
  discard(): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, DISCARD_MS);
      const finish = (): void => resolve(clearTimeout(timer));
      this.#skip(DISCARD_BYTES).then(finish, finish);
    });
  }

  async #skip(bytes: number): Promise<void> {
    let remaining = bytes;
    while (remaining > 0) {
      const chunk = await this.read();
      if (chunk === undefined) return;
      remaining -= chunk.byteLength;
    }
  }
}
