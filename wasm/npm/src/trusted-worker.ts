// Starts the package's workers on a page that requires Trusted Types.

interface Policy {
  createScriptURL(url: string): string;
}

let policy: Policy | undefined;

/**
 * Calls `create`, and calls it again with a trusted URL if the page refuses a plain one. Bundlers recognize a worker only
 * by `new Worker(new URL(…))`, so the constructor is replaced for the duration of that call.
 */
export function withTrustedUrl(create: () => Worker): Worker {
  try {
    return create();
  } catch (error) {
    const { trustedTypes } = globalThis as { trustedTypes?: { createPolicy(name: string, rules: Policy): Policy } };
    if (trustedTypes === undefined || !(error instanceof TypeError)) throw error;
    policy ??= trustedTypes.createPolicy("skylark-mq", { createScriptURL: (url) => url });
    const [Native, trusted] = [Worker, policy];
    globalThis.Worker = new Proxy(Native, {
      construct: (_, [url, options]) => new Native(trusted.createScriptURL(String(url)), options),
    });
    try {
      return create();
    } finally {
      globalThis.Worker = Native;
    }
  }
}
