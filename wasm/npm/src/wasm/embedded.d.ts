// The scripts that xtask/src/embed.mjs generates. The `imports` field of package.json resolves these names.

declare module "#embedded/*" {
  /** Returns the wasm module. Undefined in bundles for browsers and Cloudflare Workers. */
  const decompress: (() => Promise<BufferSource>) | undefined;
  export default decompress;
}
