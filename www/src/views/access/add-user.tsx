// The dialog that creates a user and grants access to a topic. After a failure, it continues where it stopped.

import { createSignal, Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { describe } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { command } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Notice } from "../../ui/display.tsx";
import { Checkbox, Field } from "../../ui/form.tsx";
import { requireComplete } from "../../ui/partial.tsx";
import { Credentials, generatePassword, isValidPassword, PasswordField } from "./password.tsx";
import { PatternInput } from "./pattern-input.tsx";
import { isPattern, type Step } from "./permissions.ts";
import { describeActions, runStep, stepCommand } from "./steps.ts";
import { s } from "./strings.ts";

/** Printable ASCII characters except the colon, which separates the parts of an ACL subject. */
const USERNAME = /^[!-9;-~]{1,127}$/;

export function AddUser(props: { readonly onChange: () => void; readonly onClose: () => void }): JSX.Element {
  const { session } = useCluster();
  const [name, setName] = createSignal("");
  const [password, setPassword] = createSignal(generatePassword());
  const [isSuper, setSuper] = createSignal(false);
  const [topic, setTopic] = createSignal("");
  const [publishes, setPublishes] = createSignal(true);
  const [subscribes, setSubscribes] = createSignal(true);
  const [typedGroup, setGroup] = createSignal<string>();
  const group = (): string => typedGroup() ?? name().replace(/[^\w-]/g, "-");
  const [isCreated, setCreated] = createSignal(false);
  const [isCreating, setCreating] = createSignal(false);
  const [granted, setGranted] = createSignal<readonly Step[]>([]);
  const [outcome, setOutcome] = createSignal<"complete" | "partial">();
  const isLocked = (): boolean => isCreated() || isCreating();
  /** The name of a user that this dialog may have created on some servers. */
  let attempted = "";

  const steps = (): readonly Step[] => {
    const actions = [...(publishes() ? ["Pub" as const] : []), ...(subscribes() ? ["Sub" as const] : [])];
    if (isSuper() || topic() === "" || actions.length === 0) return [];
    const onTopic: Step = { kind: "grant", resource: `Topic:${topic()}`, actions };
    return subscribes() ? [onTopic, { kind: "grant", resource: `Group:${group()}`, actions: ["Sub"] }] : [onTopic];
  };
  const problem = (): string => {
    if (!USERNAME.test(name())) return s().usernameRule;
    if (!isValidPassword(password())) return s().passwordRule;
    if (isSuper() || topic() === "") return "";
    if (steps().length === 0) return s().chooseAction;
    return isPattern(topic()) && (!subscribes() || isPattern(group())) ? "" : s().patternRule;
  };
  const createUser = async (user: string): Promise<void> => {
    const settings = { password: password(), type: isSuper() ? "super" : "normal" } as const;
    const { operator } = await session.commands();
    const isRetry = attempted === user;
    if (!isRetry && (await operator.listUsers()).users.some((other) => other.user === user)) {
      throw new Error(s().exists(user));
    }
    attempted = user;
    requireComplete(await operator.createUser(user, settings));
    // A server that the first attempt reached still has the password that the form had then.
    if (isRetry) requireComplete(await operator.updateUser(user, settings));
    setCreated(true);
  };
  const submit = async (): Promise<false> => {
    if (problem() !== "") throw new Error(problem());
    const [user, wanted] = [name(), steps()];
    setCreating(true);
    try {
      if (!isCreated()) await createUser(user);
      for (const step of wanted) {
        await runStep((await session.commands()).operator, user, step);
        setGranted((done) => [...done.filter(({ resource }) => resource !== step.resource), step]);
      }
    } catch (error) {
      throw isCreated() ? new Error(s().grantFailed(user, describe(error))) : error;
    } finally {
      setCreating(false);
      props.onChange();
    }
    setOutcome("complete");
    return false;
  };
  const patternError = (text: string): string => (text === "" || isPattern(text) ? "" : s().patternRule);
  const commands = (): readonly (readonly Word[])[] => [
    ...(isCreated() ? [] : [command("user create", name(), isSuper() && ["--type", "super"])]),
    ...steps().map((step) => stepCommand(name(), step)),
  ];
  const credentials = (): JSX.Element => (
    <Credentials title={s().created(name())} user={name()} password={password()} onClose={props.onClose}>
      <Show when={outcome() === "partial"}>
        <Notice tone="warn">{s().grantLater}</Notice>
      </Show>
      <div class="access-summary" data-testid="granted">
        <Index each={granted()}>
          {(step) => (
            <span class="access-chip">
              {step().resource} <b>{describeActions(step())}</b>
            </span>
          )}
        </Index>
      </div>
    </Credentials>
  );
  return (
    <Show when={outcome() === undefined} fallback={credentials()}>
      <FormDialog
        needs="super"
        title={s().addUser}
        submitLabel={isCreated() ? s().retryGrant : s().createUser}
        cli={name() === "" ? [] : commands()}
        onSubmit={submit}
        // The user may exist by now, and its password must not disappear with the form.
        onClose={() => (isCreated() ? setOutcome("partial") : props.onClose())}
      >
        <Field label={s().username} error={name() === "" || USERNAME.test(name()) ? "" : s().usernameRule}>
          {(control) => (
            <input
              {...control}
              autocomplete="off"
              autocapitalize="off"
              spellcheck={false}
              readOnly={isLocked()}
              data-testid="name"
              onInput={(event) => setName(event.currentTarget.value.trim())}
            />
          )}
        </Field>
        <fieldset class="access-grant" disabled={isSuper()}>
          <legend>{s().topicAccess}</legend>
          <div class="fields">
            <Field label="Topic" hint={s().topicHint} error={patternError(topic())}>
              {(control) => (
                <PatternInput control={control} kind="Topic" value={topic()} onInput={setTopic} testid="topic" />
              )}
            </Field>
            <Show when={subscribes()}>
              <Field label={s().group} hint={s().groupHint} error={patternError(group())}>
                {(control) => (
                  <PatternInput control={control} kind="Group" value={group()} onInput={setGroup} testid="group" />
                )}
              </Field>
            </Show>
          </div>
          <div class="fields">
            <Checkbox label={s().publish} checked={publishes()} onChange={setPublishes} testid="publish" />
            <Checkbox label={s().subscribe} checked={subscribes()} onChange={setSubscribes} testid="subscribe" />
          </div>
        </fieldset>
        <PasswordField value={password()} onInput={setPassword} locked={isLocked()} />
        <Checkbox
          label={s().types.super}
          hint={s().superText}
          checked={isSuper()}
          disabled={isLocked()}
          onChange={setSuper}
          testid="super"
        />
      </FormDialog>
    </Show>
  );
}
