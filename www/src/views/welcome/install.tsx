// The installation commands. A test checks that README.md or docs/start/install.md has each of them.

import type { JSX } from "solid-js";
import { CodeBlock } from "../../ui/copy.tsx";
import { Dialog } from "../../ui/dialog.tsx";
import { text } from "./strings.ts";

export function InstallDialog(props: { readonly onClose: () => void }): JSX.Element {
  const words = (): ReturnType<typeof text>["installing"] => text().installing;
  return (
    <Dialog title={words().title} onClose={props.onClose} class="wide" testid="install">
      <div class="dialog-body welcome-install">
        <p class="muted">{words().status}</p>
        <p>{words().build}</p>
        <CodeBlock text="cargo xtask install" />
        <p>{words().start}</p>
        <CodeBlock text="skylark up --dir ./data" />
        <p>{words().send}</p>
        <CodeBlock
          text={
            "skylark produce orders 'one apple' --tag fruit\nskylark consume orders --group billing --from earliest --count 1"
          }
        />
        <p>{words().npm}</p>
        <CodeBlock text="cargo xtask pack" />
        <CodeBlock text="npm install PATH/target/npm/skylark-mq-0.2.0.tgz" />
      </div>
    </Dialog>
  );
}
