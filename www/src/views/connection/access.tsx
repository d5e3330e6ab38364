// The screens that replace the console while the server needs a token or a user.

import KeyRound from "lucide-solid/icons/key-round";
import LockKeyhole from "lucide-solid/icons/lock-keyhole";
import { createSignal, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { Status } from "../../data/session.ts";
import { PlaygroundLink } from "../../layout/navigation.tsx";
import { CodeBlock } from "../../ui/copy.tsx";
import { Field } from "../../ui/form.tsx";
import { Screen } from "./screen.tsx";
import { SignInDialog } from "./sign-in.tsx";
import { s } from "./strings.ts";

export default function AccessScreen(props: { readonly status: Status }): JSX.Element {
  return (
    <Show when={props.status.kind === "token" && props.status} fallback={<SignInScreen />}>
      {(status) => <TokenScreen wasRefused={status().given} />}
    </Show>
  );
}

function TokenScreen(props: { readonly wasRefused: boolean }): JSX.Element {
  const { session } = useCluster();
  const [text, setText] = createSignal("");
  const [isSigningIn, setSigningIn] = createSignal(false);
  const command = (): string => (session.host()?.kind === "gateway" ? s().gatewayCommand : s().namesrvCommands);
  // A server with users does not print its token.
  const advice = (): string => (session.host()?.acceptsUsers ? s().userOrTokenText : s().tokenText(command()));
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    session.useToken(text());
  };
  return (
    <Screen
      icon={<KeyRound size={22} />}
      title={props.wasRefused ? s().refusedTitle : s().tokenTitle}
      text={props.wasRefused ? s().refusedText : advice()}
    >
      <Show when={session.host()?.acceptsUsers}>
        <div class="connection-alternatives">
          <button type="button" class="primary" data-testid="open-sign-in" onClick={() => setSigningIn(true)}>
            {s().signInAsUser}
          </button>
        </div>
      </Show>
      <form class="connection-form" onSubmit={submit}>
        <Field label={s().tokenLabel} hint={s().tokenHint}>
          {(control) => (
            <div class="connection-token">
              <input
                {...control}
                required
                autocomplete="off"
                autocapitalize="none"
                spellcheck={false}
                placeholder={`${location.origin}${location.pathname}#token=…`}
                data-testid="token"
                onInput={(event) => setText(event.currentTarget.value)}
              />
              <button type="submit" classList={{ primary: !session.host()?.acceptsUsers }}>
                {s().connect}
              </button>
            </div>
          )}
        </Field>
        <Show when={props.wasRefused}>
          <div class="cli">
            <small>{s().originHint}</small>
            <CodeBlock text={`--origin ${location.origin}`} />
          </div>
        </Show>
      </form>
      <div class="connection-alternatives">
        <PlaygroundLink isButton />
      </div>
      <Show when={isSigningIn()}>
        <SignInDialog onClose={() => setSigningIn(false)} />
      </Show>
    </Screen>
  );
}

function SignInScreen(): JSX.Element {
  const [isOpen, setOpen] = createSignal(true);
  return (
    <Screen icon={<LockKeyhole size={22} />} title={s().signInTitle} text={s().signInText}>
      <div class="connection-alternatives">
        <button type="button" class="primary" data-testid="open-sign-in" onClick={() => setOpen(true)}>
          {s().signIn}
        </button>
        <PlaygroundLink isButton />
      </div>
      <Show when={isOpen()}>
        <SignInDialog onClose={() => setOpen(false)} />
      </Show>
    </Screen>
  );
}
