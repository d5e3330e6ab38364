// Explains why the page cannot use brokers that are registered, and how to fix that.

import { createEffect, createMemo, createSignal, Index, type JSX, on, Show } from "solid-js";
import { isAuthenticationError, type MissingFlag } from "../../data/connection/server.ts";
import { useCluster } from "../../data/context.ts";
import { type BrokerNode, unresponsiveSince } from "../../data/monitor/brokers.ts";
import { f } from "../../i18n/index.ts";
import { CodeBlock } from "../../ui/copy.tsx";
import { Notice, UserText } from "../../ui/display.tsx";
import { SignInDialog } from "./sign-in.tsx";
import { s } from "./strings.ts";

const MAX_LISTED = 3;

/** The sign-in dialog opens by itself once, not again with each view. */
let hasPrompted = false;

export default function BrokerNotices(): JSX.Element {
  const { session, monitor } = useCluster();
  const failing = createMemo(() => monitor.nodes().filter(({ error }) => error !== ""));
  const stopped = (): readonly BrokerNode[] => failing().filter(unresponsiveSince);
  const refusing = (): readonly BrokerNode[] => failing().filter(isAuthenticationError);
  const unreachable = (): readonly BrokerNode[] =>
    failing().filter((node) => node.state === "unreachable" && !isAuthenticationError(node));
  // A broker that registers after the page has connected may need another route.
  const addresses = createMemo(() =>
    failing()
      .map(({ address }) => address)
      .join(" "),
  );
  const [isChecked, setChecked] = createSignal(false);
  createEffect(on(addresses, () => void session.checkBrokers().then(() => setChecked(true))));
  return (
    <>
      <Index each={stopped().slice(0, MAX_LISTED)}>
        {(node) => (
          <Notice
            tone="bad"
            title={s().stoppedTitle(
              `${node().name} (${node().address})`,
              f().moment(node().downSince ?? 0, monitor.now()),
            )}
            testid="unresponsive"
          >
            {s().stoppedText}
          </Notice>
        )}
      </Index>
      <Show when={isChecked()}>
        <Show when={refusing().length > 0}>
          <SignInNotice />
        </Show>
        <Show when={unreachable().length > 0}>
          <UnreachableNotice nodes={unreachable()} />
        </Show>
      </Show>
    </>
  );
}

function SignInNotice(): JSX.Element {
  const { session } = useCluster();
  const [isOpen, setOpen] = createSignal(!hasPrompted && session.user() === null);
  hasPrompted = true;
  return (
    <>
      <Notice
        tone="info"
        title={s().signInTitle}
        testid="sign-in-notice"
        actions={
          <button type="button" class="primary" onClick={() => setOpen(true)}>
            {s().signIn}
          </button>
        }
      >
        {s().signInText}
      </Notice>
      <Show when={isOpen()}>
        <SignInDialog onClose={() => setOpen(false)} />
      </Show>
    </>
  );
}

function UnreachableNotice(props: { readonly nodes: readonly BrokerNode[] }): JSX.Element {
  const { session } = useCluster();
  const names = (): readonly string[] => {
    const listed = props.nodes.slice(0, MAX_LISTED).map(({ name, address }) => `${name} (${address})`);
    const rest = props.nodes.length - listed.length;
    return rest > 0 ? [...listed, s().more(rest)] : listed;
  };
  const fixes = (): readonly MissingFlag[] => props.nodes.flatMap(({ address }) => session.missingFlag(address) ?? []);
  const flags = (): string => [...new Set(fixes().map(({ flag }) => flag))].join(" ");
  const others = (): readonly string[] =>
    props.nodes
      .filter(({ address }) => !session.missingFlag(address))
      .map(({ address, error }) => session.closeReason(address) || error)
      .slice(0, MAX_LISTED);
  return (
    <Notice tone="warn" title={s().unreachableTitle(names())} testid="unreachable">
      <Show when={fixes()[0]} fallback={s().unreachableText}>
        {(fix) => (
          <>
            {(flags().includes("--allow") ? s().allowFix : s().tlsFix)(fix().command)}
            <div class="connection-fix">
              <CodeBlock text={flags()} testid="missing-flag" />
            </div>
          </>
        )}
      </Show>
      <Index each={others()}>
        {(reason) => (
          <p class="connection-detail">
            <UserText text={reason()} />
          </p>
        )}
      </Index>
    </Notice>
  );
}
