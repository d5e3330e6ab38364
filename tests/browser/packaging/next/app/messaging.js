// A server component can import this module only because the hooks' entry point has "use client".

export { connect } from "skylark-mq";
export { useClient, useMessages } from "skylark-mq/react";
