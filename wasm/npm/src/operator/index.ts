// Implements `Commands.operator` with the operations of the admin module.

import { maybe, text } from "../check.js";
import { tell, UsageError } from "../errors.js";
import { warnUnknown } from "../unknown-options.js";
import * as args from "./args.js";
import { type Backend, call, DLQ_PREFIX, mergeFailures } from "./calls.js";
import type {
  BrokerHistory,
  ChangeResult,
  DepartedBroker,
  GroupPlan,
  MessagePosition,
  Operator,
  PlanOptions,
  ResendOptions,
  ResendResult,
  ResetMoves,
  ResetPlan,
  TopicPlan,
} from "./types.js";

// A page that only monitors a cluster does not load the code that reads messages.
const pages = (): Promise<typeof import("../message-pages.js")> => import("../message-pages.js");
const history = (): Promise<typeof import("../message-history.js")> => import("../message-history.js");

export function createOperator(backend: Backend): Operator {
  const unrecorded = new Map<string, readonly Unrecorded[]>();
  /** Runs an operation that only takes a signal. */
  const read = <T>(operation: string, request: object, options: { signal?: AbortSignal | undefined } = {}) =>
    call<T>(backend, operation, request, { signal: options.signal });

  return {
    async diagnose(options = {}) {
      warnUnknown("operator.diagnose", options, ["signal", "expect"]);
      for (const broker of options.expect ?? []) args.name(broker?.name, "expect[].name");
      return read("diagnose", { expect: options.expect }, options);
    },

    async apply(definitions, options = {}) {
      warnUnknown("operator.apply", options, ["env"]);
      if (typeof definitions !== "object" || definitions === null) {
        throw new UsageError("invalid definitions: expected an object, or the bytes of a JSON file");
      }
      const text = ArrayBuffer.isView(definitions)
        ? new TextDecoder().decode(definitions)
        : JSON.stringify(definitions);
      const randomPassword = crypto.getRandomValues(new Uint32Array(8)).join("-");
      return read("apply", { text, env: options.env, randomPassword });
    },

    async getBrokerSettings(address, options) {
      const request = { address: args.name(address, "address") };
      return (await read<{ settings: Record<string, string> }>("getBrokerSettings", request, options)).settings;
    },
    async updateBrokerSettings(address, settings) {
      return read("updateBrokerSettings", {
        address: args.name(address, "address"),
        attributes: args.brokerSettings(settings),
      });
    },
    async getBrokerHistory(address, options = {}) {
      warnUnknown("operator.getBrokerHistory", options, ["signal", "since"]);
      const request = { address: args.name(address, "address"), since: maybe(args.timestamp, options.since, "since") };
      const callOptions = { signal: options.signal, hasUnixTimes: true };
      return (await call<{ history: BrokerHistory }>(backend, "getBrokerHistory", request, callOptions)).history;
    },
    async listDepartedBrokers(options) {
      return (await read<{ brokers: DepartedBroker[] }>("listDepartedBrokers", {}, options)).brokers;
    },

    async describeTopic(topic, options) {
      return read("describeTopic", topicScope(topic), options);
    },
    async planTopic(topic, change, options = {}) {
      const scope = planScope("planTopic", options);
      const request = { ...topicScope(topic), change: args.topicChange(change), ...scope };
      return read("planTopic", scope.create ? { ...request, routeOf: undefined } : request, options);
    },
    async applyTopic(plan) {
      return apply(backend, "applyTopic", { topic: args.name(plan?.topic, "plan.topic") }, plan);
    },
    async deleteTopic(topic) {
      return read("deleteTopic", topicScope(topic));
    },
    async listLiteTopics(topic, options = {}) {
      warnUnknown("operator.listLiteTopics", options, ["signal", "prefix", "limit", "cursor"]);
      const [prefix, cursor] = [maybe(text, options.prefix, "prefix"), maybe(text, options.cursor, "cursor")];
      return read(
        "liteTopics",
        { ...topicScope(topic), prefix, cursor, limit: args.pageLimit(options.limit) },
        options,
      );
    },

    async listGroups(options) {
      return read("listGroups", {}, options);
    },
    async diagnoseGroups(options = {}) {
      warnUnknown("operator.diagnoseGroups", options, ["signal", "group"]);
      return read("diagnoseGroups", { group: maybe(args.name, options.group, "group") }, options);
    },
    async describeGroup(group, options) {
      return read("describeGroup", groupScope(group), options);
    },
    async planGroup(group, change, options = {}) {
      const request = { ...groupScope(group), change: args.groupChange(change), ...planScope("planGroup", options) };
      return read("planGroup", request, options);
    },
    async applyGroup(plan) {
      return apply(backend, "applyGroup", { group: args.name(plan?.group, "plan.group") }, plan);
    },
    async planReset(group, to, options = {}) {
      warnUnknown("operator.planReset", options, ["signal", "topics"]);
      const topics = maybe(args.names, options.topics, "topics");
      const request = { ...groupScope(group), topics, timestamp: resetTimestamp(to) };
      return { group, to, ...(await read<ResetMoves>("planReset", request, options)) };
    },
    async applyReset(plan) {
      const selected = planBrokers(plan?.queues?.map(({ queue }) => queue));
      for (const { queue, to } of plan.queues) args.position({ queue, offset: to });
      const request = { ...groupScope(plan.group), selected, queues: plan.queues, timestamp: resetTimestamp(plan.to) };
      const result = await read<ResetMoves>("applyReset", request);
      return { group: plan.group, to: plan.to, ...result, failures: mergeFailures(result, plan) };
    },
    async deleteGroup(group) {
      return read("deleteGroup", groupScope(group));
    },
    async nextPosition(group, queue, options) {
      const request = { ...groupScope(group), queue: args.position({ queue, offset: 0 }), selected: [queue.broker] };
      const { offset, repeats } = await read<{ offset: number; repeats: number }>("nextOffset", request, options);
      return { queue, offset, ...(repeats > 0 && { repeats }) };
    },
    async skipMessage(group, position) {
      const { offset, ...queue } = args.position(position);
      return read("skip", { ...groupScope(group), selected: [queue.broker], queue, offset });
    },
    async unsubscribeGroup(group, topic) {
      return read("unsubscribe", { ...groupScope(group), ...topicScope(topic) });
    },
    async listLiteLag(group, topic, options) {
      return read("liteLag", { ...groupScope(group), ...topicScope(topic) }, options);
    },
    async listProducers(options) {
      return read("listProducers", {}, options);
    },

    async countDeadLetters(options) {
      return read("countDeadLetters", {}, options);
    },
    async listDeadLetters(group, options = {}) {
      warnUnknown("operator.listDeadLetters", options, [
        "signal",
        "limit",
        "cursor",
        "pendingOnly",
        "key",
        "reason",
        "since",
        "until",
      ]);
      return (await pages()).listDeadLetters(backend, args.name(group, "group"), options);
    },
    async resendDeadLetters(group, selection, options = {}) {
      warnUnknown("operator.resendDeadLetters", options, ["signal", "onProgress"]);
      return resend(backend, unrecorded, args.name(group, "group"), selection, options);
    },
    async dismissDeadLetters(group, selection) {
      return read("dismiss", { ...groupScope(group), positions: positionsOf(group, selection) });
    },

    async listMessages(topic, options = {}) {
      const known = ["signal", "limit", "cursor", "queue", "lite", "until", "tag", "contains", "since", "property"];
      warnUnknown("operator.listMessages", options, known);
      return (await pages()).listMessages(backend, args.name(topic, "topic"), options);
    },
    async getMessage(position, options) {
      return (await pages()).getMessage(backend, position, options?.signal);
    },
    async getMessageById(offsetMessageId, options) {
      const request = { id: args.name(offsetMessageId, "offsetMessageId"), useReplicas: true };
      const { position } = await read<{ position: MessagePosition | null }>("locate", request, options);
      const message = position && (await (await pages()).getMessage(backend, position, options?.signal));
      return message?.offsetMessageId === request.id.toUpperCase() ? message : null;
    },
    async getMessageStorage(position, options) {
      return (await pages()).getMessageStorage(backend, position, options?.signal);
    },
    async findDeferredMessages(key, options = {}) {
      warnUnknown("operator.findDeferredMessages", options, ["signal", "topic"]);
      return read(
        "findDeferred",
        { key: args.name(key, "key"), routeOf: maybe(args.name, options.topic, "topic") },
        options,
      );
    },
    async traceMessage(messageId, options) {
      return (await history()).traceMessage(backend, args.name(messageId, "messageId"), options?.signal);
    },
    async messageOutcomes(message, options) {
      return (await history()).messageOutcomes(backend, message, options?.signal);
    },

    async listEdges(options = {}) {
      warnUnknown("operator.listEdges", options, ["signal", "name"]);
      return read("listEdges", { name: maybe(args.name, options.name, "name") }, options);
    },
    async forgetEdge(edge) {
      const name = args.name(edge?.name, "edge.name");
      return read("forgetEdge", {
        name,
        user: text(edge.user, "edge.user"),
        subject: text(edge.subject, "edge.subject"),
      });
    },

    async listUsers(options) {
      return read("listUsers", {}, options);
    },
    async createUser(user, settings) {
      args.name(settings?.password, "password");
      return read("createUser", args.userFlags(user, { ...settings, type: settings.type ?? "normal" }));
    },
    async updateUser(user, change) {
      return read("updateUser", args.userFlags(user, change));
    },
    async deleteUser(user) {
      return read("deleteUser", { username: args.name(user, "user") });
    },
    async disconnectSubject(role, subject) {
      return read("disconnectUser", { username: args.name(role, "role"), subject: args.name(subject, "subject") });
    },
    async grant(user, resources, actions, options = {}) {
      warnUnknown("operator.grant", options, ["deny", "sourceIps"]);
      const deny = maybe(args.boolean, options.deny, "deny");
      const sourceIps = options.sourceIps?.length === 0 ? undefined : maybe(args.names, options.sourceIps, "sourceIps");
      return read("grant", { ...permissionScope(user, resources, actions), deny, sourceIps });
    },
    async revoke(user, resources, actions) {
      return read("revoke", permissionScope(user, resources, actions));
    },
  };
}

function topicScope(given: unknown): object {
  const topic = args.name(given, "topic");
  return { topic, routeOf: topic };
}

function groupScope(group: unknown): object {
  return { group: args.name(group, "group") };
}

function permissionScope(user: unknown, resources: unknown, actions: unknown): object {
  const username = args.name(user, "user");
  return { username, resources: args.names(resources, "resources"), actions: args.actions(actions) };
}

function planScope(method: string, options: PlanOptions): { create: boolean; selected: string[] | undefined } {
  warnUnknown(`operator.${method}`, options, ["signal", "create", "brokers"]);
  return { create: options.create === true, selected: maybe(args.names, options.brokers, "brokers") };
}

/** Returns the names of the brokers that a plan changes. */
function planBrokers(entries: readonly { readonly broker: string }[] | undefined): string[] {
  if (!Array.isArray(entries) || entries.length === 0) {
    throw new UsageError("invalid plan: pass the result of planTopic, planGroup or planReset");
  }
  return [...new Set(entries.map(({ broker }) => args.name(broker, "plan's broker")))];
}

async function apply(
  backend: Backend,
  operation: string,
  scope: object,
  plan: TopicPlan | GroupPlan,
): Promise<ChangeResult> {
  const request = { ...scope, selected: planBrokers(plan.brokers), brokers: plan.brokers };
  const result = await call<ChangeResult>(backend, operation, request);
  // A broker that the plan could not read does not have the change either.
  return { ...result, failures: mergeFailures(result, plan) };
}

/** Returns the timestamp of a reset request, in which 0 is the start of a queue and -1 its end. */
function resetTimestamp(to: ResetPlan["to"]): number {
  if (to === "earliest") return 0;
  return to === "latest" ? -1 : args.timestamp(to, "reset target", '"earliest", "latest" or a valid Date');
}

function positionsOf(group: string, selection: "pending" | readonly MessagePosition[]): object[] | undefined {
  if (selection !== "pending" && !Array.isArray(selection)) {
    throw new UsageError('invalid selection: expected "pending" or an array of dead letters');
  }
  const given = selection === "pending" ? undefined : selection.map(args.position);
  const foreign = given?.find(({ topic }) => topic !== DLQ_PREFIX + group);
  if (foreign !== undefined) {
    throw new UsageError(`invalid selection: a message of ${foreign.topic} is not a dead letter of group ${group}`);
  }
  return given && [...new Map(given.map((position) => [JSON.stringify(position), position])).values()];
}

/** Resent dead letters that their broker failed to record. The next resend records them first, and so skips them. */
interface Unrecorded {
  readonly broker: string;
  readonly id: number;
  readonly offsets: readonly number[];
}

async function resend(
  backend: Backend,
  unrecordedByGroup: Map<string, readonly Unrecorded[]>,
  group: string,
  selection: "pending" | readonly MessagePosition[],
  { signal, onProgress }: ResendOptions,
): Promise<ResendResult> {
  signal?.throwIfAborted();
  const positions = positionsOf(group, selection);
  let reported = -1;
  const progress = (resent: number, selected: number): boolean => {
    if (resent !== reported && onProgress !== undefined) tell(onProgress, resent, selected);
    reported = resent;
    return signal?.aborted ?? false;
  };
  // The call does not get the signal, because a canceled resend must still record what it has resent.
  const earlier = unrecordedByGroup.get(group) ?? [];
  const request = { group, positions, unrecorded: earlier };
  type Response = ResendResult & { readonly unrecorded: readonly Unrecorded[] };
  const { unrecorded, ...result } = await call<Response>(backend, "resend", request, { progress });
  const remaining = earlier.filter(({ broker }) => result.failures.some(({ server }) => server === broker));
  unrecordedByGroup.set(group, [...remaining, ...unrecorded]);
  progress(result.resent, result.selected);
  return result;
}
