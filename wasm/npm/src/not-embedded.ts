// Replaces `#embedded/*` in bundles for browsers and Cloudflare Workers, which load the wasm files themselves.

export default undefined;
