// skylark-mq/react: hooks for React 18 and later.

"use client";

export { type Connection, type UseClientOptions, type UseTokenClientOptions, useClient } from "./client.js";
export { type MessageItem, type MessageList, type UseMessagesOptions, useMessages } from "./messages.js";
export { type Subscription, type UseSubscriptionOptions, useSubscription } from "./subscription.js";
