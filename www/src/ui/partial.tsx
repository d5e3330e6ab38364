// Reports the servers that an operation could not read or change.

import type { PartialResult } from "skylark-mq/admin";
import { type JSX, Show } from "solid-js";
import { describeFailures } from "../data/session.ts";
import { defineStrings } from "../i18n/strings.ts";
import { Notice, UserText } from "./display.tsx";

const s = defineStrings({
  en: {
    missing: "Some data is missing",
    incomplete: (failures: string): string => `The change did not reach every server. Submit it again. ${failures}`,
    unchanged: (failures: string): string => `Nothing was changed. Try again when every broker responds. ${failures}`,
  },
  zh: {
    unchanged: (failures) => `未做任何变更，请在所有 Broker 恢复后重试。${failures}`,
    missing: "数据不完整",
    incomplete: (failures) => `变更未同步到所有服务器，请重新提交。${failures}`,
  },
});

/** Throws if a change missed a server, which keeps its dialog open for another attempt. */
export function requireComplete(result: PartialResult): void {
  if (result.failures.length > 0) throw new Error(s().incomplete(describeFailures(result)));
}

/** Throws if a plan lacks a server, because applying it would leave the servers with different settings. */
export function requireCompletePlan(plan: PartialResult): void {
  if (plan.failures.length > 0) throw new Error(s().unchanged(describeFailures(plan)));
}

/** Shows the servers that are missing from a result, or nothing if it is complete. */
export function PartialNotice(props: { readonly result: PartialResult | null; readonly title?: string }): JSX.Element {
  return (
    <Show when={props.result && describeFailures(props.result)}>
      {(text) => (
        <Notice tone="warn" title={props.title ?? s().missing} testid="partial">
          <UserText text={text()} />
        </Notice>
      )}
    </Show>
  );
}
