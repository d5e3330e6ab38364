// The filters of the Dead letters tab. Their values are parameters of the route.

import type { DeadLetterOptions } from "skylark-mq/admin";
import type { JSX } from "solid-js";
import { route } from "../../data/route.ts";
import type { Word } from "../../data/shell.ts";
import { option } from "../../ui/cli-words.ts";
import { routeTime, TextFilter, TimeFilter } from "../../ui/filters.tsx";
import { s } from "./strings.ts";

export function routeFilter(): Pick<DeadLetterOptions, "key" | "reason" | "since" | "until"> {
  return { key: route().key?.trim(), reason: route().reason, since: routeTime("since"), until: routeTime("until") };
}

export function filterFlags(): Word {
  const { key, reason, since, until } = routeFilter();
  return [
    option("--key", key),
    option("--reason", reason),
    option("--from", since?.toISOString()),
    option("--to", until?.toISOString()),
  ];
}

export function DeadLetterFilters(): JSX.Element {
  return (
    <div class="message-filters">
      <TextFilter name="reason" label={s().reasonContains} />
      <TextFilter name="key" label={s().keyOrId} />
      <TimeFilter name="since" label={s().since} />
      <TimeFilter name="until" label={s().until} />
    </div>
  );
}
