// The buttons of a code block.

import Play from "lucide-solid/icons/play";
import { createSignal, type JSX, Show } from "solid-js";
import { parseMode } from "../../data/demo-nodes.ts";
import { href } from "../../data/route.ts";
import { encodeScript } from "../../script/link.ts";
import { CopyButton } from "../../ui/copy.tsx";
import { s } from "./strings.ts";

/** Returns the commands of a shell session without prompts and output, and any other code unchanged. */
function withoutOutput(code: string): string {
  if (!code.startsWith("$ ")) return code;
  return Array.from(code.matchAll(/^\$ ((?:.*\\\n)*.*)/gm), ([, command]) => command).join("\n");
}

export function CodeActions(props: { readonly block: Element }): JSX.Element {
  const code = props.block.querySelector("pre")?.textContent ?? "";
  // A script that names a preset runs only in that deployment.
  const mode = parseMode(/\bpreset: "([\w-]+)"/.exec(code)?.[1]);
  const [script, setScript] = createSignal<string>();
  if (props.block.hasAttribute("data-runnable")) void encodeScript(`${code}\n`).then(setScript);
  return (
    <>
      <Show when={script()}>
        <a
          class="button small"
          href={href({ place: "editor", script: script(), ...(mode && { mode }) })}
          data-testid="open-in-editor"
        >
          <Play size={13} /> {s().openInEditor}
        </a>
      </Show>
      <CopyButton text={() => withoutOutput(code)} testid="copy" />
    </>
  );
}
