// Tells a stream from a `for await` loop. A loop asks for the next message when it has processed the previous one. A
// stream asks earlier, so its request must acknowledge nothing.
//
// Two signs reveal a stream:
// - The language makes a loop call `next` directly after `[Symbol.asyncIterator]`. `ReadableStream.from` calls it later.
// - `pipeline` runs a loop itself, possibly through the application's generators, and so appears in the call stack.

/** The runtime's modules that drive an iterator for a stream. Those that only emit a stream's events do not match. */
const STREAM_FRAME = /streams\/(pipeline|from|duplexify|compose|operators)\b|webstreams\/|_streams\.js|\bpumpTo[NW]/;
/** The depth of the call stack that is searched. */
const MAX_FRAMES = 100;

export class ReadAheadDetector {
  /** Whether a stream reads the iterator. */
  isStream = false;
  #awaitsFirstRequest = false;

  /** Call this from `[Symbol.asyncIterator]`. */
  onIterate(): void {
    this.isStream = STREAM_FRAME.test(callStack());
    this.#awaitsFirstRequest = true;
    // Fake timers can replace `queueMicrotask`.
    void Promise.resolve().then(() => {
      this.isStream ||= this.#awaitsFirstRequest;
    });
  }

  /** Call this synchronously from `next`. */
  onRequest(): void {
    this.#awaitsFirstRequest = false;
  }
}

function callStack(): string {
  const limit: unknown = Reflect.get(Error, "stackTraceLimit");
  Reflect.set(Error, "stackTraceLimit", MAX_FRAMES);
  const stack = String(new Error().stack);
  Reflect.set(Error, "stackTraceLimit", limit);
  return stack;
}
