// The bridge's wasm module. The contract with wasm/src/bridge.rs.

/** The settings of the state machine. */
export interface BridgeSettings {
  readonly name: string;
  /** The host:port of the local NameServer. */
  readonly local: string;
  /** The host:port of each remote NameServer. */
  readonly remote: string[];
  /** The remote cluster's URL without secrets. */
  readonly remoteLabel: string;
  /** Comma-separated mappings. */
  readonly outbound: string;
  readonly inbound: string;
  readonly accessKey: string | undefined;
  readonly secretKey: string | undefined;
  readonly usesToken: boolean;
  readonly windowBytes: number | undefined;
  readonly keepaliveInterval: number | undefined;
  /** Random bits. */
  readonly seed: bigint;
}

/** The callbacks of the state machine. They may call the driver. */
export interface BridgeCallbacks {
  /** Opens a WebSocket or a MessagePort to a host:port. */
  dial(address: string, isLocal: boolean): unknown;
  /** Asks for a call of `provideToken`. */
  tokenNeeded(): void;
  /** Reports that the state or the error of a topic has changed. */
  statusChanged(): void;
  /** Reports a dead letter, a gap, or a source that has lost messages. */
  warn(message: string): void;
}

export class BridgeDriver {
  /** Throws a `Failure` if the settings are invalid. */
  constructor(settings: BridgeSettings, callbacks: BridgeCallbacks);
  /** Retries failed connections now. The first call starts the bridge. */
  wake(): void;
  /** `text` is a token, or the reason that there is none. */
  provideToken(text: string, isToken: boolean): void;
  /** Returns the status as JSON. */
  status(): string;
  /** Closes all connections and cancels the timer. */
  close(): void;
  free(): void;
}

/** Sets the function that receives panic messages. */
export function onPanic(listener: (message: string) => void): void;

/** Starts the module. */
export default function init(options: {
  module_or_path: Response | BufferSource | WebAssembly.Module;
}): Promise<unknown>;
