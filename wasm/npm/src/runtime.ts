export function isCloudflareWorker(): boolean {
  return "WebSocketPair" in globalThis && globalThis.navigator?.userAgent === "Cloudflare-Workers";
}
