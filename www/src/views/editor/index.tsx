// The editor: a script and its output, beside the live map of the demo cluster.

import Link from "lucide-solid/icons/link";
import Play from "lucide-solid/icons/play";
import Square from "lucide-solid/icons/square";
import { createEffect, createMemo, createSignal, For, type JSX, lazy, on, Show, Suspense } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { modeRoute } from "../../data/demo-nodes.ts";
import { href, route, updateRoute } from "../../data/route.ts";
import { EXAMPLE_TOPICS } from "../../script/examples.ts";
import { encodeScript } from "../../script/link.ts";
import { MAX_LINES, output, runScript, state, stopScript } from "../../script/runner.ts";
import { CodeBlock } from "../../ui/copy.tsx";
import { Dialog } from "../../ui/dialog.tsx";
import { ErrorNotice, Loading, Notice, UserText } from "../../ui/display.tsx";
import { createTitle } from "../../ui/page.tsx";
import { ConnectionGate } from "../connection/gate.tsx";
import { MapPanel } from "../map/index.tsx";
import { createSnapshot } from "../map/snapshot.ts";
import { ScriptPicker } from "./picker.tsx";
import { createSource } from "./source.ts";
import { s } from "./strings.ts";
import "./editor.css";

const CodeEditor = lazy(() => import("./code-editor.tsx"));

export default function EditorView(): JSX.Element {
  const { session, monitor } = useCluster();
  const [source, live] = [createSource(), createSnapshot()];
  const [shown, setShown] = createSignal<{ readonly line: number }>();
  const run = (): void => {
    // The map must not hide the script's traffic behind another topic.
    if (!source.text().includes(route().topic ?? "")) updateRoute({ topic: undefined, group: undefined });
    void runScript(source.text(), session);
  };
  // The map would report a topic as missing until the example has created it.
  const exampleTopic = createMemo(() => {
    const topic = state() === "idle" ? undefined : EXAMPLE_TOPICS[source.origin()];
    return monitor.topics().some(({ name }) => name === topic) ? topic : undefined;
  });
  createEffect(on(exampleTopic, (topic) => topic && updateRoute({ topic, group: undefined })));
  createTitle(() => [s().title]);
  return (
    <>
      <h1 class="sr-only">{s().title}</h1>
      <Show when={source.error()}>{(reason) => <ErrorNotice error={s().errors[reason()]} />}</Show>
      <Show when={source.origin() === "shared" && !source.error()}>
        <Notice tone="info" testid="shared">
          {s().untrusted}
        </Notice>
      </Show>
      <div class="editor">
        <section class="card editor-pane" aria-label={s().script}>
          <div class="toolbar">
            <ScriptPicker source={source} />
            <button type="button" class="primary" data-testid="run" disabled={source.text() === ""} onClick={run}>
              <Play size={14} /> {s().run}
            </button>
            <button type="button" data-testid="stop" aria-disabled={state() === "idle"} onClick={stopScript}>
              <Square size={13} /> {s().stop}
            </button>
            <ShareButton script={source.text()} />
          </div>
          <Suspense fallback={<Loading />}>
            <CodeEditor text={source.text()} shown={shown()} onEdit={source.edit} onRun={run} />
          </Suspense>
          <Output onLine={(line) => setShown({ line })} />
        </section>
        <div class="editor-map">
          <Suspense>
            <ConnectionGate isReady={session.tab.nodes().length > 1}>
              <MapPanel live={live} />
            </ConnectionGate>
          </Suspense>
        </div>
      </div>
    </>
  );
}

function ShareButton(props: { readonly script: string }): JSX.Element {
  const { tab } = useCluster().session;
  /** Empty if the script is too large. */
  const [link, setLink] = createSignal<string | null>(null);
  const toLink = (script: string): string =>
    location.origin + location.pathname + href({ place: "editor", ...modeRoute(tab.mode()), script });
  const share = async (): Promise<unknown> => setLink(await encodeScript(props.script).then(toLink, () => ""));
  return (
    <>
      <button type="button" data-testid="share" onClick={share}>
        <Link size={14} /> {s().share}
      </button>
      <Show when={link() !== null}>
        <Dialog title={s().share} onClose={() => setLink(null)}>
          <div class="dialog-body editor-link">
            <Show when={link()} fallback={<ErrorNotice error={s().errors.oversized} />}>
              <p>{s().shareText}</p>
              <CodeBlock text={link() ?? ""} testid="link" />
            </Show>
          </div>
        </Dialog>
      </Show>
    </>
  );
}

function Output(props: { readonly onLine: (line: number) => void }): JSX.Element {
  let element!: HTMLDivElement;
  let isAtEnd = true;
  createEffect(on(output, () => isAtEnd && element.scrollTo(0, element.scrollHeight)));
  const onScroll = (): void => {
    isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 24;
  };
  const note = (): string => {
    if (output().length > 0) return output().length === MAX_LINES ? s().lastLines(MAX_LINES) : "";
    return state() === "idle" ? s().idle : state() === "starting" ? s().starting : "";
  };
  return (
    <div
      ref={element}
      class="editor-output"
      role="log"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: A keyboard must be able to scroll the output.
      tabindex="0"
      aria-label={s().output}
      data-testid="output"
      data-state={state()}
      onScroll={onScroll}
    >
      <p data-level="status">{note()}</p>
      <For each={output()}>
        {({ level, text, line }) => (
          <p data-level={level}>
            <UserText text={text} />{" "}
            {line && (
              <button type="button" class="small" onClick={() => props.onLine(line)}>
                {s().line(line)}
              </button>
            )}
          </p>
        )}
      </For>
    </div>
  );
}
