// The broker module of server-side runtimes. It shares its declarations with the tab cluster's module.

export * from "./broker.js";
export { default } from "./broker.js";
