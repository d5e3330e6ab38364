// The sends in flight, by the number of their call.
//
// A Map would do, but one that gains and loses an entry for each message replaces its table all the time. V8 links each old table to the next,
// so that finished sends stay alive until a full garbage collection, which took a sixth of the time of a send in Node.

/** As many as the sends that the module allows in flight. */
const SLOTS = 1024;
const MASK = SLOTS - 1;

/** A table whose keys are whole numbers that count up, and whose entries mostly leave soon. */
export class Calls<T extends { readonly call: number | undefined }> {
  readonly #slots = new Array<T | undefined>(SLOTS).fill(undefined);
  /** Entries whose slot was taken by a much older one. */
  readonly #others = new Map<number, T>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** Adds an entry whose field `call` is this number. */
  add(call: number, entry: T): void {
    if (this.#slots[call & MASK] === undefined) this.#slots[call & MASK] = entry;
    else this.#others.set(call, entry);
    this.#size += 1;
  }

  /** Removes an entry and returns it, if it is there. */
  take(call: number): T | undefined {
    let entry = this.#slots[call & MASK];
    if (entry?.call === call) {
      this.#slots[call & MASK] = undefined;
    } else {
      entry = this.#others.get(call);
      if (!this.#others.delete(call)) return undefined;
    }
    this.#size -= 1;
    return entry;
  }

  /** Removes all entries and returns them in the order of their calls. */
  takeAll(): T[] {
    const all = [...this.#slots.filter((entry) => entry !== undefined), ...this.#others.values()];
    this.#slots.fill(undefined);
    this.#others.clear();
    this.#size = 0;
    return all.sort((a, b) => Number(a.call) - Number(b.call));
  }
}
