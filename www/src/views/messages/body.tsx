// A message body as JSON, text or hex. Everything that the producer wrote is a text node (SEC-15).

import Download from "lucide-solid/icons/download";
import type { Message } from "skylark-mq";
import { createMemo, createSignal, type JSX, Show } from "solid-js";
import { decodeText, formatHex, formatJson, isJson, readBody, toBase64 } from "../../data/body.ts";
import { f } from "../../i18n/index.ts";
import { CopyButton } from "../../ui/copy.tsx";
import { Badge, escapeControls, Notice, UserText } from "../../ui/display.tsx";
import { download } from "../../ui/download.ts";
import { Segmented } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { s } from "./strings.ts";

type Format = "json" | "text" | "hex";

/** The number of characters, or of bytes in hex, that appear at first. Each "Show more" multiplies it by four. */
const INITIAL_LIMIT = 64 * 1024;
/** Longer JSON has no colors, because an element for each token would stall the page. */
const MAX_COLORED_TOKENS = 20_000;
const EXTENSIONS = { json: "json", text: "txt", hex: "bin" };

export function BodyCard(props: { readonly message: Message }): JSX.Element {
  const { bytes, error } = readBody(props.message);
  const text = error === null ? decodeText(bytes) : null;
  const natural: Format = text === null ? "hex" : isJson(text) ? "json" : "text";
  const formats: readonly Format[] = natural === "json" ? ["json", "text", "hex"] : ["text", "hex"];
  const [format, setFormat] = createSignal<Format>(natural);
  const [limit, setLimit] = createSignal(INITIAL_LIMIT);
  const shown = createMemo((): { content: JSX.Element; isComplete: boolean } => {
    if (format() === "hex") {
      return { content: formatHex(bytes.subarray(0, limit())), isComplete: bytes.length <= limit() };
    }
    if (format() === "text") {
      const all = text ?? new TextDecoder().decode(bytes);
      return { content: escapeControls(all.slice(0, limit())), isComplete: all.length <= limit() };
    }
    const { tokens, isComplete } = formatJson(text ?? "", limit());
    if (tokens.length > MAX_COLORED_TOKENS) {
      return { content: escapeControls(tokens.map((token) => token.text).join("")), isComplete };
    }
    const content = tokens.map(({ kind, text }) =>
      kind === "syntax" ? text : <bdi class={`json-${kind}`}>{escapeControls(text)}</bdi>,
    );
    return { content, isComplete };
  });
  const selectFormat = (next: Format): void => {
    setLimit(INITIAL_LIMIT);
    setFormat(next);
  };
  const save = (): void =>
    download(
      new Blob([bytes.slice()], { type: "application/octet-stream" }),
      `${props.message.offsetMessageId}.${EXTENSIONS[natural]}`,
    );
  const actions = (
    <>
      <Segmented
        label={s().format}
        value={format()}
        options={formats.map((value) => ({ value, label: s().formats[value], testid: `body-${value}` }))}
        onChange={selectFormat}
      />
      <CopyButton
        text={() => text ?? toBase64(bytes)}
        label={text === null ? s().copyBase64 : common().copy}
        testid="body-copy"
      />
      <button type="button" data-testid="body-download" onClick={save}>
        <Download size={15} /> {s().download}
      </button>
    </>
  );
  return (
    <Card title={s().body} badges={<Badge>{f().bytes(bytes.length)}</Badge>} actions={actions} testid="body-card">
      <Show when={error}>
        {(reason) => (
          <Notice tone="warn" title={s().storedBytes}>
            <UserText text={reason()} />
          </Notice>
        )}
      </Show>
      <Show when={format() === "text" && text === null && error === null}>
        <p class="muted">{s().notText}</p>
      </Show>
      <Show when={bytes.length > 0} fallback={<p class="muted">{s().emptyBody}</p>}>
        <pre
          // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll the body.
          tabindex="0"
          class={`message-body ${format()}`}
          dir={format() === "text" ? "auto" : "ltr"}
          data-testid="body"
        >
          {shown().content}
        </pre>
      </Show>
      <Show when={!shown().isComplete}>
        <p class="row muted">
          {s().partial(f().bytes(bytes.length))}
          <button type="button" class="link" data-testid="body-more" onClick={() => setLimit(limit() * 4)}>
            {s().showMore}
          </button>
        </p>
      </Show>
    </Card>
  );
}
