// Compile-time checks of skylark-mq/typed.

import { type } from "arktype";
import type { Client, SendResult } from "skylark-mq";
import { history } from "skylark-mq/history";
import { type DataOf, defineTopic, type TypedTopic } from "skylark-mq/typed";
import * as v from "valibot";
import { z } from "zod";

type Equal<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
type Expected = TypedTopic<{ id: string }, { id: number }>;

const zod = defineTopic("t", z.object({ id: z.string().transform(Number) }));
const valibot = defineTopic("t", v.object({ id: v.pipe(v.string(), v.transform(Number)) }));
const arktype = defineTopic("t", type({ id: "string.numeric.parse" }));
true satisfies Equal<typeof zod, Expected>;
true satisfies Equal<typeof valibot, Expected>;
true satisfies Equal<typeof arktype, Expected>;
true satisfies Equal<DataOf<typeof zod>, { id: number }>;
// @ts-expect-error: a plain object is not a schema.
defineTopic("t", { id: z.string() });

export async function usage(client: Client): Promise<void> {
  (await zod.send(client, { id: "1" }, { by: "a", delay: 1 })) satisfies SendResult;
  // @ts-expect-error: a send takes the schema's input.
  await zod.send(client, { id: 1 });
  // @ts-expect-error: a message that is only in the outbox has no result.
  (await zod.send(client, { id: "1" }, { until: "kept" })).offset;
  for await (const { data } of zod.consumer(client, { lite: "a", broadcast: true, from: { last: 5 } })) {
    true satisfies Equal<typeof data, { id: number }>;
  }
  await zod.consumer(client, { group: "g", lite: ["a"] }).run((message) => message.suspend(message.data.id));
  // @ts-expect-error: the schema has no such field.
  await zod.consumer(client, { group: "g" }).runBatch(([message]) => message?.data.name);
  (await history(client, zod.name, { lite: "a" })).messages.map(zod.parse) satisfies Promise<{ id: number }>[];
}
