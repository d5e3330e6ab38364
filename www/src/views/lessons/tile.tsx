// A link to a lesson, with its summary and completion mark.

import Binary from "lucide-solid/icons/binary";
import Boxes from "lucide-solid/icons/boxes";
import Check from "lucide-solid/icons/check";
import DatabaseBackup from "lucide-solid/icons/database-backup";
import HardDrive from "lucide-solid/icons/hard-drive";
import ListOrdered from "lucide-solid/icons/list-ordered";
import MailX from "lucide-solid/icons/mail-x";
import Route from "lucide-solid/icons/route";
import Scale from "lucide-solid/icons/scale";
import Signpost from "lucide-solid/icons/signpost";
import Split from "lucide-solid/icons/split";
import Store from "lucide-solid/icons/store";
import Vote from "lucide-solid/icons/vote";
import { type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { ALL_LESSON_NAMES, type AnyLessonName } from "../../learn/lessons.ts";
import { Badge } from "../../ui/display.tsx";
import { isCompleted } from "./completion.ts";
import { lessonHref } from "./routes.ts";
import { lessonTexts, s } from "./strings.ts";

const ICONS = {
  roles: Boxes,
  routes: Route,
  namesrvs: Signpost,
  choice: Split,
  keys: ListOrdered,
  slaves: DatabaseBackup,
  copies: HardDrive,
  raft: Vote,
  shares: Scale,
  retries: MailX,
  edge: Store,
  storage: Binary,
} as const;

export function LessonTile(props: { readonly name: AnyLessonName }): JSX.Element {
  return (
    <a
      class="card lesson-tile"
      href={lessonHref(props.name)}
      data-testid={`lesson-${props.name}`}
      data-completed={isCompleted(props.name) ? "" : undefined}
    >
      <span class="lesson-tile-icon">
        <Dynamic component={ICONS[props.name]} size={20} />
      </span>
      <strong>{lessonTexts()[props.name].title}</strong>
      <span class="muted">{lessonTexts()[props.name].summary}</span>
      <small>
        {s().lesson.number(ALL_LESSON_NAMES.indexOf(props.name) + 1)} ·{" "}
        {s().index.steps(lessonTexts()[props.name].steps.length)}
      </small>
      <Show when={isCompleted(props.name)}>
        <Badge tone="good">
          <Check size={12} />
          {s().index.completed}
        </Badge>
      </Show>
    </a>
  );
}
