// The first steps that the Overview of an empty cluster offers.

import Sparkles from "lucide-solid/icons/sparkles";
import { type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { href } from "../../data/route.ts";
import { PlaygroundLink } from "../../layout/navigation.tsx";
import { ActionButton } from "../../ui/action.tsx";
import { EmptyState } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { s } from "./strings.ts";

export default function GettingStarted(): JSX.Element {
  const { session, demo } = useCluster();
  const actions = (
    <>
      <ActionButton needs={NEEDS.send()} class="primary" onClick={demo.start}>
        {s().loadSample}
      </ActionButton>
      <a class="button" href={href({ place: "topics", action: "send" })}>
        {s().sendFirst}
      </a>
      <Show when={session.choice() === "server"}>
        <PlaygroundLink isButton />
      </Show>
    </>
  );
  return (
    <Card testid="getting-started">
      <EmptyState icon={<Sparkles />} title={s().emptyTitle} actions={actions}>
        {s().emptyText}
      </EmptyState>
    </Card>
  );
}
