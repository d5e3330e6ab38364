// CodeMirror, in a shadow root. There it uses constructed style sheets, which the server's policy allows.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { typescriptLanguage } from "@codemirror/lang-javascript";
import { bracketMatching, HighlightStyle, indentOnInput, syntaxHighlighting } from "@codemirror/language";
import { Compartment, EditorState, type Extension } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { createEffect, type JSX, on, onCleanup, onMount } from "solid-js";
import { s } from "./strings.ts";

const HIGHLIGHTS = HighlightStyle.define([
  { tag: tags.keyword, color: "var(--lag)" },
  { tag: [tags.string, tags.regexp], color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.typeName], color: "var(--out-text)" },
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
    const assistSlot = new Compartment();
    let assist: Extension = [];
    const createState = (doc: string): EditorState =>
      EditorState.create({
        doc,
        extensions: [
          lineNumbers(),
          history(),
          indentOnInput(),
          bracketMatching(),
          highlightSpecialChars(),
          typescriptLanguage,
          syntaxHighlighting(HIGHLIGHTS),
          THEME,
          EditorView.lineWrapping,
          keymap.of([{ key: "Mod-Enter", run }, ...defaultKeymap, ...historyKeymap]),
          assistSlot.of(assist),
          EditorView.contentAttributes.of(() => ({ "aria-label": s().script, tabindex: "0" })),
          EditorView.updateListener.of(({ docChanged, state }) => docChanged && props.onEdit(`${state.doc}`)),
        ],
      });
    const view = new EditorView({ root, parent: root, state: createState(props.text) });
    onCleanup(() => view.destroy());
    // Another script gets a new state. With one history, Undo would write the previous script into this one's draft.
    createEffect(() => {
      if (view.state.toText(props.text).eq(view.state.doc)) return;
      view.setState(createState(props.text));
      view.scrollDOM.scrollTo(0, 0);
    });
    const loadAssist = async (): Promise<void> => {
      const loaded = (await import("./assist.ts")).assist;
      if (assist === loaded) return;
      assist = loaded;
      view.dispatch({ effects: assistSlot.reconfigure(assist) });
      host.dataset.assist = "ready";
    };
    // The editor works without completion, so a failed download needs no notice.
    for (const type of ["focusin", "pointerenter"]) host.addEventListener(type, () => loadAssist().catch(console.warn));
    const select = (shown: typeof props.shown): void => {
      const { from, to } = view.state.doc.line(Math.max(1, Math.min(shown?.line ?? 1, view.state.doc.lines)));
      view.dispatch({ selection: { anchor: from, head: to }, scrollIntoView: true });
      view.focus();
    };
    createEffect(on(() => props.shown, select, { defer: true }));
  });
  return <div ref={host} class="editor-code" data-testid="code" />;
}
