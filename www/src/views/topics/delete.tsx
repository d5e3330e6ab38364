// The dialog that deletes a topic.

import type { TopicDescription } from "skylark-mq/admin";
import { type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { navigate } from "../../data/route.ts";
import { topicArgument } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Notice } from "../../ui/display.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { toast } from "../../ui/toast.tsx";
import { assertComplete, countMessages } from "./form.tsx";
import { s } from "./strings.ts";

const MAX_NAMED_GROUPS = 10;

export function DeleteDialog(props: {
  readonly topic: string;
  readonly description: TopicDescription;
  readonly isSystem: boolean;
  readonly onClose: () => void;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const { topic } = props;
  const groupNames = (): string => {
    const names = props.description.groups.map(({ group }) => group);
    return names.slice(0, MAX_NAMED_GROUPS).join(", ") + (names.length > MAX_NAMED_GROUPS ? ", …" : "");
  };
  const remove = async (): Promise<void> => {
    assertComplete(await (await session.commands()).operator.deleteTopic(topic));
    toast(s().deleted(topic));
    monitor.refresh();
    props.onClose();
    navigate({ place: "topics" });
  };
  return (
    <FormDialog
      needs={NEEDS.deleteTopic(topic)}
      title={s().deleteTopic(topic)}
      submitLabel={s().deleteSubmit}
      danger
      confirmName={topic}
      cli={[["topic", "delete", topicArgument(topic)]]}
      onSubmit={remove}
      onClose={props.onClose}
    >
      <Notice tone="warn" title={s().deleteTitle(countMessages(props.description.queues))} testid="consequence">
        {s().deleteGroups(props.description.groups.length, groupNames())}
      </Notice>
      <PartialNotice result={props.description} />
      <Show when={props.isSystem} fallback={<p class="muted">{s().recreated}</p>}>
        <Notice tone="warn">{s().deleteSystem}</Notice>
      </Show>
    </FormDialog>
  );
}
