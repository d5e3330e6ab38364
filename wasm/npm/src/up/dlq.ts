// `skylark-mq dlq`: lists and resends dead letters on machines without the native binary.

import { parseArgs } from "node:util";
import { SkylarkError, UsageError } from "../errors.js";
import type { DeadLetter, Operator, PartialResult } from "../operator/types.js";
import { openOperator, REMOTE_FLAGS, REMOTE_HELP } from "./remote.js";

const HELP = `List the pending dead letters of a consumer group, or deliver them to it again

Usage: skylark-mq dlq list [OPTIONS] [GROUP]    Without a group, count the dead letters of all groups
       skylark-mq dlq resend [OPTIONS] <GROUP> <--all|--key <KEY>|--reason <TEXT>>

Options:
      --all                Resend all pending dead letters
      --key <KEY>          Select the dead letters with this key or message ID
      --reason <TEXT>      Select the dead letters whose cause or error contains this text
      --limit <N>          Maximum number of dead letters to list, newest first [default: 100]
      --dry-run            Count the dead letters instead of resending them
      --json               Print the result as one line of JSON
${REMOTE_HELP}
A worker without a group uses the group skylark-jobs-TOPIC.`;

const FLAGS = {
  ...REMOTE_FLAGS,
  all: { type: "boolean" },
  key: { type: "string" },
  reason: { type: "string" },
  limit: { type: "string", default: "100" },
  "dry-run": { type: "boolean" },
  json: { type: "boolean" },
  // The native command asks for confirmation, so scripts pass this flag.
  yes: { type: "boolean", short: "y" },
} as const;

const MAX_LIMIT = 1000;
/** The number of characters of a body that a listing shows. */
const BODY_CHARS = 60;

interface Filter {
  readonly key: string | undefined;
  readonly reason: string | undefined;
}

interface Report {
  readonly json: object;
  readonly text: string;
}

/** Runs the command, and returns its output. */
export async function dlq(args: string[]): Promise<string> {
  const { values, positionals } = parseArgs({ args, options: FLAGS, allowPositionals: true });
  const [action, group, extra] = positionals;
  if (values.help || action === undefined) return HELP;
  const { key, reason, all = false } = values;
  const limit = Number(values.limit);
  if (action !== "list" && action !== "resend") {
    throw new UsageError(`unknown command "dlq ${action}"; the commands are "list" and "resend"`);
  }
  if (extra !== undefined) throw new UsageError(`unexpected argument "${extra}"; name one group`);
  if (!Number.isInteger(limit) || limit < 1 || limit > MAX_LIMIT) {
    throw new UsageError(`invalid --limit "${values.limit}": expected a number from 1 to ${MAX_LIMIT}`);
  }
  const isFiltered = (key ?? reason) !== undefined;
  if (group === undefined && (action === "resend" || isFiltered)) {
    throw new UsageError("missing group; `npx skylark-mq dlq list` shows the groups with dead letters");
  }
  if (key === "" || reason === "") throw new UsageError("--key and --reason need a value that is not empty");
  if (action === "resend" && all === isFiltered) throw new UsageError("pass either --all, or --key or --reason");
  const operator = await openOperator(values.namesrv);
  let report: Report;
  if (group === undefined) report = await count(operator);
  else if (action === "list") report = await list(operator, group, { key, reason }, limit);
  else report = await resend(operator, group, { key, reason }, values["dry-run"] ?? false);
  return values.json ? JSON.stringify(report.json) : report.text;
}

async function count(operator: Operator): Promise<Report> {
  const counts = requireComplete(await operator.countDeadLetters());
  const groups = counts.groups.map(({ group, pending }) => ({ group, pending })).filter(({ pending }) => pending > 0);
  const rows = groups.map(({ group, pending }) => [group, String(pending)]);
  return { json: { groups }, text: rows.length > 0 ? table(["GROUP", "PENDING"], rows) : "No group has dead letters." };
}

async function list(operator: Operator, group: string, filter: Filter, limit: number): Promise<Report> {
  const { messages, total } = await select(operator, group, filter, limit);
  const letters = messages.map(describe);
  const rows = letters.map(({ id, topic, attempts, cause, error, body }) => {
    return [id, topic, String(attempts), cause ?? "", error ?? "", body?.slice(0, BODY_CHARS) ?? ""];
  });
  const header = ["ID", "TOPIC", "ATTEMPTS", "CAUSE", "ERROR", "BODY"];
  const rest = total > rows.length ? `\nThese are the newest ${rows.length} of ${total}; raise --limit for more.` : "";
  return {
    json: { group, total, messages: letters },
    text: total > 0 ? table(header, rows) + rest : `Group ${group} has no matching dead letters.`,
  };
}

async function resend(operator: Operator, group: string, filter: Filter, isDryRun: boolean): Promise<Report> {
  const { matches, total } = await select(operator, group, filter, 1);
  let resent = total;
  if (!isDryRun && total > 0) {
    const result = await operator.resendDeadLetters(group, matches ?? "pending");
    resent = requireComplete(result, `resent ${result.resent} of ${result.selected} dead letters, but `).resent;
  }
  return {
    json: { group, dryRun: isDryRun, resent },
    text: `${isDryRun ? "Would resend" : "Resent"} ${resent} dead letter${resent === 1 ? "" : "s"} to group ${group}.`,
  };
}

/** Reads the pending dead letters that match, and fails if the group does not exist. */
async function select(
  operator: Operator,
  group: string,
  filter: Filter,
  limit: number,
): Promise<Pick<Awaited<ReturnType<Operator["listDeadLetters"]>>, "messages" | "matches"> & { total: number }> {
  const page = requireComplete(await operator.listDeadLetters(group, { ...filter, limit, pendingOnly: true }));
  if (page.total === 0 && !(await operator.listGroups()).groups.some((known) => known.group === group)) {
    const remedy = "`npx skylark-mq dlq list` shows the groups with dead letters";
    throw new SkylarkError(`group ${group} does not exist; ${remedy}`, -1, "SUBSCRIPTION_GROUP_NOT_EXIST", false);
  }
  return { ...page, total: page.matches?.length ?? page.pending };
}

function describe(letter: DeadLetter): {
  id: string;
  topic: string;
  attempts: number;
  cause: string | null;
  error: string | null;
  body: string | null;
} {
  const { messageId: id, originalTopic: topic, reconsumeTimes: attempts, properties } = letter;
  const body = letter.bodyError === null ? new TextDecoder().decode(letter.body) : null;
  return { id, topic, attempts, cause: properties.DLQ_CAUSE ?? null, error: properties.DLQ_ERROR ?? null, body };
}

/** Fails if a broker is missing from a result, because its dead letters would be taken for none. */
function requireComplete<T extends PartialResult>(result: T, prefix = ""): T {
  const [failure] = result.failures;
  if (failure === undefined) return result;
  const message = `${prefix}${failure.server} failed: ${failure.message}; repeat the command once it runs`;
  throw new SkylarkError(message, -1, "PARTIAL_RESULT", true);
}

/** Aligns the columns, and replaces the control characters that a terminal would execute. */
function table(header: string[], rows: string[][]): string {
  const cells = [header, ...rows].map((row) => row.map((cell) => cell.replace(/[\p{Cc}\p{Cf}]/gu, " ")));
  const widths = header.map((_, column) => Math.max(...cells.map((row) => row[column]?.length ?? 0)));
  const format = (row: string[]): string => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join("  ");
  return cells.map((row) => format(row).trimEnd()).join("\n");
}
