// CodeMirror, in a shadow root. There it uses constructed style sheets, which the server's policy allows.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { javascriptLanguage } from "@codemirror/lang-javascript";
import { bracketMatching, HighlightStyle, indentOnInput, syntaxHighlighting } from "@codemirror/language";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { createEffect, type JSX, on, onCleanup, onMount } from "solid-js";
import { s } from "./strings.ts";

const HIGHLIGHTS = HighlightStyle.define([
  { tag: tags.keyword, color: "var(--lag)" },
  { tag: [tags.string, tags.regexp], color: "var(--good)" },
  { tag: [tags.number, tags.bool], color: "var(--out-text)" },
  { tag: [tags.function(tags.variableName), tags.function(tags.propertyName)], color: "var(--in-text)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

const THEME = EditorView.theme({
  "&": { height: "100%" },
  "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "-2px" },
  ".cm-scroller": { font: "var(--tiny) / 1.55 var(--mono)" },
  ".cm-content": { caretColor: "var(--text)" },
  ".cm-gutters": { background: "none", border: "none", color: "var(--muted)" },
});

export default function CodeEditor(props: {
  readonly text: string;
  /** The line to select. Each new object selects it again. */
  readonly shown: { readonly line: number } | undefined;
  readonly onEdit: (text: string) => void;
  readonly onRun: () => void;
}): JSX.Element {
  let host!: HTMLDivElement;
  onMount(() => {
    const root = host.attachShadow({ mode: "open" });
    const run = (): boolean => {
      props.onRun();
      return true;
    };
    const view: EditorView = new EditorView({
      root,
      parent: root,
      doc: props.text,
      extensions: [
        lineNumbers(),
        history(),
        indentOnInput(),
        bracketMatching(),
        highlightSpecialChars(),
        javascriptLanguage,
        syntaxHighlighting(HIGHLIGHTS),
        THEME,
        EditorView.lineWrapping,
        keymap.of([{ key: "Mod-Enter", run }, ...defaultKeymap, ...historyKeymap]),
        EditorView.contentAttributes.of(() => ({ "aria-label": s().script, tabindex: "0" })),
        EditorView.updateListener.of(
          ({ docChanged, state }) => docChanged && differs() && props.onEdit(`${state.doc}`),
        ),
      ],
    });
    const differs = (): boolean => !view.state.toText(props.text).eq(view.state.doc);
    onCleanup(() => view.destroy());
    createEffect(
      () =>
        differs() &&
        view.dispatch({
          changes: { from: 0, to: view.state.doc.length, insert: props.text },
          selection: { anchor: 0 },
          scrollIntoView: true,
        }),
    );
    const select = (shown: typeof props.shown): void => {
      const { from, to } = view.state.doc.line(Math.max(1, Math.min(shown?.line ?? 1, view.state.doc.lines)));
      view.dispatch({ selection: { anchor: from, head: to }, scrollIntoView: true });
      view.focus();
    };
    createEffect(on(() => props.shown, select, { defer: true }));
  });
  return <div ref={host} class="editor-code" data-testid="code" />;
}
