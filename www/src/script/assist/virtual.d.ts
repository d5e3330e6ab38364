declare module "virtual:script-types" {
  const table: import("./table.ts").TypeTable;
  export default table;
}
