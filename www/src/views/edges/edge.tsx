// One edge: its last report, its events, and the action that forgets it.

import Trash from "lucide-solid/icons/trash";
import type { Edge } from "skylark-mq/admin";
import { createMemo, createSignal, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { centerTopic } from "../../data/monitor/bridges.ts";
import { EDGE_TONES } from "../../data/monitor/edges.ts";
import { isEdgeEvent } from "../../data/monitor/events.ts";
import { navigate, route } from "../../data/route.ts";
import type { Word } from "../../data/shell.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { command, option } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { FormDialog } from "../../ui/dialog.tsx";
import { EmptyState, ErrorNotice, escapeControls, Fact, Loading, Notice, Stat, UserText } from "../../ui/display.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { requireComplete } from "../../ui/partial.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import { BridgedTopics } from "../overview/bridges.tsx";
import { Events } from "../overview/events.tsx";
import { describeAge, describeLag, HealthBadge, LastContact } from "./status.tsx";
import { s } from "./strings.ts";

export function EdgeDetail(props: { readonly name: string }): JSX.Element {
  const { monitor } = useCluster();
  const [forgetting, setForgetting] = createSignal<Edge>();
  const edge = createMemo(() => {
    const { user = "", subject = "" } = route();
    return monitor.edges()?.find((one) => one.name === props.name && one.user === user && one.subject === subject);
  });
  const forget = (
    <Show when={edge()}>
      <ActionButton
        needs={NEEDS.updateCluster}
        class="danger"
        data-testid="forget"
        onClick={() => setForgetting(edge())}
      >
        <Trash size={15} /> {s().forget}
      </ActionButton>
    </Show>
  );
  const missing = (
    <Show when={monitor.edges()} fallback={monitor.edgesError() === "" && <Loading />}>
      <Card>
        <EmptyState title={s().notFound} />
      </Card>
    </Show>
  );
  return (
    <Page
      title={escapeControls(props.name)}
      parent={{ label: s().title, to: { place: "edges" } }}
      badges={<Show when={edge()}>{(edge) => <HealthBadge edge={edge()} />}</Show>}
      actions={forget}
    >
      <ErrorNotice error={monitor.edgesError()} />
      <Show when={edge()} fallback={missing}>
        {(edge) => <Report edge={edge()} />}
      </Show>
      <Show when={forgetting()} keyed>
        {(edge) => <ForgetDialog edge={edge} onClose={() => setForgetting()} />}
      </Show>
    </Page>
  );
}

function Report(props: { readonly edge: Edge }): JSX.Element {
  const { monitor } = useCluster();
  const age = (): readonly string[] => describeAge(props.edge).split(" ");
  return (
    <>
      <Show when={props.edge.health !== "healthy" && props.edge.health}>
        {(health) => <Notice tone={EDGE_TONES[health()]}>{s().advice[health()]}</Notice>}
      </Show>
      <div class="stats">
        <Stat label={common().lag} value={describeLag(props.edge)} />
        <Stat label={s().age} value={age()[0] ?? ""} unit={age()[1] ?? ""} />
        <Stat label={s().copied} value={f().count(props.edge.copied)}>
          {s().sinceStart}
        </Stat>
        <Stat
          label={common().deadLetters}
          value={f().count(props.edge.deadLettered)}
          tone={props.edge.deadLettered > 0 ? "warn" : "neutral"}
        />
        <Stat label={s().lost} value={f().count(props.edge.lost)} tone={props.edge.lost > 0 ? "bad" : "neutral"} />
      </div>
      <Card testid="edge">
        <dl class="facts">
          <Fact label={s().lastContact}>
            <LastContact edge={props.edge} />
          </Fact>
          <Fact label={s().version}>
            <UserText text={props.edge.version} />
          </Fact>
          <Fact label={s().user}>
            <UserText text={props.edge.user || "–"} />
          </Fact>
          <Fact label={s().subject}>
            <UserText text={props.edge.subject || "–"} />
          </Fact>
          <Fact label={s().brokers}>
            <UserText text={props.edge.brokers.join(", ")} />
          </Fact>
        </dl>
        <Show when={props.edge.error}>
          {(error) => (
            <Notice tone="warn" title={s().lastError}>
              <UserText text={error()} />
            </Notice>
          )}
        </Show>
      </Card>
      <Card
        title={s().mappings}
        actions={<span class="muted">{s().mappingsNote(props.edge.topics.length, props.edge.topicCount)}</span>}
        flush
      >
        <BridgedTopics bridge={props.edge} topicOf={centerTopic} />
      </Card>
      <Card title={s().events} flush testid="events">
        <Events events={monitor.events().filter((event) => isEdgeEvent(event) && event.subject === props.edge.name)} />
      </Card>
      <CliEquivalent commands={[edgeCommand("describe", props.edge)]} />
    </>
  );
}

function ForgetDialog(props: { readonly edge: Edge; readonly onClose: () => void }): JSX.Element {
  const { session, monitor } = useCluster();
  const { name, user, subject } = props.edge;
  const submit = async (): Promise<void> => {
    requireComplete(await (await session.commands()).operator.forgetEdge({ name, user, subject }));
    toast(s().forgotten(name));
    monitor.refresh();
    navigate({ place: "edges" });
  };
  return (
    <FormDialog
      title={s().forgetTitle(escapeControls(name))}
      submitLabel={s().forget}
      onSubmit={submit}
      onClose={props.onClose}
      cli={[edgeCommand("forget", props.edge)]}
      danger
    >
      <p>{s().forgetText}</p>
    </FormDialog>
  );
}

function edgeCommand(verb: string, { name, user, subject }: Edge): readonly Word[] {
  return command(`edge ${verb}`, name, option("--user", user || undefined), option("--subject", subject || undefined));
}
