// Notices that explain when brokers do not enforce or do not store users and permissions.

import { RefusedError } from "skylark-mq";
import { type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { poll } from "../../data/poll.ts";
import { describe } from "../../data/session.ts";
import { sentences } from "../../i18n/strings.ts";
import { CodeBlock } from "../../ui/copy.tsx";
import { ErrorNotice, Notice, UserText } from "../../ui/display.tsx";
import { s } from "./strings.ts";

const POLL_MS = 30_000;
const SETTINGS = `authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"SECRET"}
innerClientAuthenticationCredentials={"accessKey":"admin","secretKey":"SECRET"}`;
const APACHE_PROVIDERS = `authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider`;

/** Warns about the brokers on which authentication or authorization is off. */
export function Enforcement(): JSX.Element {
  const { session, monitor } = useCluster();
  const masters = (): readonly { readonly name: string; readonly address: string }[] =>
    monitor.replicaSets().flatMap(({ master }) => (master?.state === "up" ? master : []));
  const brokers = poll(
    session,
    () => masters().reduce((key, { address }) => `${key} ${address}`, "") || null,
    ({ operator }) =>
      Promise.all(
        masters().map(async ({ name, address }) => ({
          name,
          settings: await operator.getBrokerSettings(address).catch((): Record<string, string> => ({})),
        })),
      ),
    POLL_MS,
  );
  const where = (key: string, value: "false" | "undefined"): string =>
    (brokers.value() ?? []).flatMap(({ name, settings }) => (`${settings[key]}` === value ? name : [])).join(", ");
  const lines = (): readonly string[] =>
    (["authenticationEnabled", "authorizationEnabled"] as const)
      .filter((key) => where(key, "false") !== "")
      .map((key) => s().off[key](where(key, "false")));
  const title = (): string => {
    if (lines().length === 0) return s().enforcementUnknown;
    return where("authenticationEnabled", "false") === "" ? s().permissionsNotEnforced : s().notEnforced;
  };
  return (
    <Show when={lines().length > 0 || where("authenticationEnabled", "undefined") !== ""}>
      <Notice tone={lines().length > 0 ? "warn" : "info"} title={title()} testid="enforcement">
        <UserText text={sentences(...lines()) || s().unreported(where("authenticationEnabled", "undefined"))} />
        <details class="access-how">
          <summary>{s().howToEnable}</summary>
          <p>{session.choice() === "tab" ? s().enableInTab : s().enableText}</p>
          <CodeBlock text={SETTINGS} />
        </details>
      </Notice>
    </Show>
  );
}

/** Apache RocketMQ 5.5.0 logs that a metadata provider is missing, but responds with a generic error. */
function lacksUserStore(error: unknown): boolean {
  if (!(error instanceof RefusedError)) return false;
  return error.reason === undefined ? error.codeName === "SYSTEM_ERROR" : error.reason === "no_user_store";
}

/** Shows why the users could not be read. Apache's broker has no user store unless its configuration names one. */
export function UsersError(props: { readonly error: unknown }): JSX.Element {
  return (
    <Show when={lacksUserStore(props.error)} fallback={<ErrorNotice error={describe(props.error)} />}>
      <Notice tone="warn" title={s().noProvider} testid="no-provider">
        {s().noProviderText}
        <CodeBlock text={APACHE_PROVIDERS} />
        <details class="access-how">
          <summary>{s().brokerResponse}</summary>
          <UserText text={describe(props.error)} />
        </details>
      </Notice>
    </Show>
  );
}
