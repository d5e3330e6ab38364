// The dialog that creates a topic.

import type { TopicSettings } from "skylark-mq/admin";
import { createSignal, For, type JSX } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { navigate, topicRoute } from "../../data/route.ts";
import { describeFailures } from "../../data/session.ts";
import { topicArgument } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Field } from "../../ui/form.tsx";
import { toast } from "../../ui/toast.tsx";
import { BrokerSelect, createTopic, nameError, parseCount, settingFlags, TextField } from "./form.tsx";
import { s } from "./strings.ts";

const MESSAGE_TYPES = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "LITE", "PRIORITY"];

export function CreateDialog(props: { readonly topic: string; readonly onClose: () => void }): JSX.Element {
  const cluster = useCluster();
  const [text, setText] = createSignal(props.topic);
  const [queues, setQueues] = createSignal("8");
  const [type, setType] = createSignal("");
  const [broker, setBroker] = createSignal("");
  const topic = (): string => text().trim();
  const settings = (): Partial<TopicSettings> => {
    const count = parseCount(queues());
    return {
      ...(count && { readQueues: count, writeQueues: count }),
      ...(type() && { attributes: { "message.type": type() } }),
    };
  };
  const queuesError = (): string => (parseCount(queues()) ? "" : s().queuesInvalid);
  const create = async (signal: AbortSignal): Promise<void> => {
    const name = topic();
    const error = nameError(name) || queuesError();
    if (error) throw new Error(error);
    const isListed = cluster.monitor.topics().some((listed) => listed.name === name);
    const result = isListed && !broker() ? null : await createTopic(cluster, name, settings(), broker(), signal);
    if (result === null) throw new Error(s().exists(name));
    if (result.failures.length === 0) toast(s().created(name));
    else toast(s().partlyApplied(result.servers.join(", "), describeFailures(result)), "warn");
    props.onClose();
    navigate(topicRoute(name));
  };
  return (
    <FormDialog
      needs={NEEDS.saveTopic()}
      title={s().create}
      submitLabel={s().create}
      cli={[["topic", "create", topicArgument(topic() || "NAME"), settingFlags(settings(), broker())]]}
      onSubmit={create}
      onClose={props.onClose}
    >
      <TextField
        label={s().name}
        hint={s().nameHint}
        error={topic() && nameError(topic())}
        value={text()}
        onInput={setText}
        testid="name"
      />
      <div class="fields">
        <TextField
          label={s().queuesPerBroker}
          hint={s().queuesHint}
          error={queuesError()}
          isNumeric
          value={queues()}
          onInput={setQueues}
          testid="queues"
        />
        <Field label={s().messageType} hint={type() === "LITE" ? s().liteTypeHint : ""}>
          {(control) => (
            <select {...control} data-testid="type" onChange={(event) => setType(event.currentTarget.value)}>
              <option value="">{s().anyType}</option>
              <For each={MESSAGE_TYPES}>{(name) => <option>{name}</option>}</For>
            </select>
          )}
        </Field>
      </div>
      <BrokerSelect
        brokers={cluster.monitor.replicaSets().map(({ name }) => name)}
        value={broker()}
        onChange={setBroker}
      />
    </FormDialog>
  );
}
