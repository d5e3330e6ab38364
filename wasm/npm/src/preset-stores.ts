// The databases of a persistent preset. One tab uses them at a time: the one that started a node last.

export class PresetLock {
  readonly #name: string;
  readonly #onLost: () => void;
  #acquired: Promise<() => void> | undefined;

  constructor(name: string, onLost: () => void) {
    this.#name = name;
    this.#onLost = onLost;
  }

  get isHeld(): boolean {
    return this.#acquired !== undefined;
  }

  /** Takes the lock from any other tab. If that tab is frozen, the stores' epochs keep it from writing (STO-8). */
  async acquire(): Promise<void> {
    this.#acquired ??= new Promise((resolve, reject) => {
      const hold = (): Promise<void> => new Promise((release) => resolve(release));
      navigator.locks.request(this.#name, { steal: true }, hold).catch((error: unknown) => {
        this.#acquired = undefined;
        reject(error);
        this.#onLost();
      });
    });
    await this.#acquired;
  }

  async release(): Promise<void> {
    (await this.#acquired)?.();
  }
}

export function deleteDatabase(name: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.deleteDatabase(name);
    request.onsuccess = () => resolve();
    request.onerror = () => reject(request.error);
  });
}
