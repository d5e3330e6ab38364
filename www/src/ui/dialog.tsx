// Modal dialogs. A dialog is open while it is mounted, so each opening starts with fresh state.

import { Dialog as Primitive } from "@kobalte/core/dialog";
import X from "lucide-solid/icons/x";
import { createSignal, type JSX, onCleanup, Show } from "solid-js";
import type { Needs } from "../data/acl.ts";
import { describe } from "../data/session.ts";
import type { Word } from "../data/shell.ts";
import { createRefusal } from "./action.tsx";
import { CliEquivalent } from "./copy.tsx";
import { ErrorNotice } from "./display.tsx";
import { Field } from "./form.tsx";
import { common } from "./strings.ts";

export function Dialog(props: {
  readonly title: string;
  readonly onClose: () => void;
  /** Extra classes: "wide", "drawer" or a view's own. */
  readonly class?: string | undefined;
  /** Keeps the dialog open on a click outside it, so that a stray click cannot discard input. */
  readonly persistent?: boolean;
  readonly testid?: string | undefined;
  readonly children: JSX.Element;
}): JSX.Element {
  const opener = document.activeElement;
  let content: HTMLElement | undefined;
  // The opener can be gone by now, as after the deletion of its row.
  onCleanup(() =>
    setTimeout(() => {
      if (document.activeElement !== document.body) return;
      const isUsable = opener instanceof HTMLElement && opener.isConnected && opener !== document.body;
      (isUsable ? opener : document.getElementById("main"))?.focus({ preventScroll: true });
    }),
  );
  const focusFirstField = (event: Event): void => {
    event.preventDefault();
    const field = content?.querySelector<HTMLElement>(":is(input, select, textarea):enabled:not([readonly])");
    (field ?? content)?.focus();
  };
  return (
    <Primitive open onOpenChange={(isOpen) => isOpen || props.onClose()}>
      <Primitive.Portal>
        <Primitive.Overlay class="overlay" />
        <Primitive.Content
          ref={content}
          class={`dialog ${props.class ?? ""}`}
          data-testid={props.testid}
          onOpenAutoFocus={focusFirstField}
          onCloseAutoFocus={(event) => event.preventDefault()}
          onInteractOutside={(event) => props.persistent && event.preventDefault()}
        >
          <div class="dialog-head">
            <Primitive.Title>{props.title}</Primitive.Title>
            <Primitive.CloseButton class="quiet icon" aria-label={common().close}>
              <X size={18} />
            </Primitive.CloseButton>
          </div>
          {props.children}
        </Primitive.Content>
      </Primitive.Portal>
    </Primitive>
  );
}

/** A dialog that performs an action. It closes on success. On failure it shows the error and keeps the input. */
export function FormDialog(props: {
  readonly title: string;
  readonly submitLabel: string;
  /** Performs the action. The signal aborts when the dialog closes. Resolve with `false` to keep the dialog open. */
  readonly onSubmit: (signal: AbortSignal) => Promise<unknown>;
  readonly onClose: () => void;
  /** Marks the action as destructive. */
  readonly danger?: boolean;
  readonly disabled?: boolean;
  /** The permissions for the action, if a link can open the dialog without an `ActionButton`. */
  readonly needs?: Needs;
  /** A name that the user must type before the action runs. */
  readonly confirmName?: string | undefined;
  readonly cli?: readonly (readonly Word[])[];
  readonly cliNote?: string;
  readonly class?: string;
  readonly testid?: string;
  readonly children: JSX.Element;
}): JSX.Element {
  const [isBusy, setBusy] = createSignal(false);
  const [error, setError] = createSignal("");
  const [typed, setTyped] = createSignal("");
  const refusal = createRefusal(() => props.needs);
  const isDisabled = (): boolean => isBusy() || props.disabled || refusal() !== "";
  let confirmField: HTMLInputElement | undefined;
  const closed = new AbortController();
  onCleanup(() => closed.abort());
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    if (isDisabled()) return;
    if (props.confirmName !== undefined && typed().trim() !== props.confirmName) {
      confirmField?.focus();
      return void setError(common().confirmMismatch(props.confirmName));
    }
    setError("");
    setBusy(true);
    try {
      if ((await props.onSubmit(closed.signal)) !== false && !closed.signal.aborted) props.onClose();
    } catch (failure) {
      setError(describe(failure));
    } finally {
      setBusy(false);
    }
  };
  return (
    <Dialog title={props.title} onClose={props.onClose} class={props.class} testid={props.testid} persistent>
      <form class="dialog-form" onSubmit={submit} aria-busy={isBusy()}>
        <div class="dialog-body">
          {props.children}
          <Show when={props.confirmName}>
            {(name) => (
              <Field label={common().typeToConfirm(name())}>
                {(control) => (
                  <input
                    {...control}
                    ref={confirmField}
                    autocomplete="off"
                    data-testid="confirm"
                    onInput={(event) => setTyped(event.currentTarget.value)}
                  />
                )}
              </Field>
            )}
          </Show>
          <CliEquivalent commands={props.cli ?? []} note={props.cliNote} />
        </div>
        <div class="dialog-foot">
          <ErrorNotice error={refusal() || error()} />
          <button type="button" onClick={() => props.onClose()}>
            {common().cancel}
          </button>
          <button
            type="submit"
            class={props.danger ? "danger primary" : "primary"}
            aria-disabled={isDisabled()}
            data-testid="submit"
          >
            <Show when={isBusy()}>
              <span class="spinner" />
            </Show>
            {props.submitLabel}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
