import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { formatRoute, isPlayground, parseRoute } from "../src/data/route-format.ts";
import { commandLine, quote } from "../src/data/shell.ts";

test("a URL names a view and its parameters", () => {
  assert.deepEqual(parseRoute(""), { place: "home" });
  assert.deepEqual(parseRoute("#place=live"), { place: "overview" });
  assert.deepEqual(parseRoute("#place=cluster&item=127.0.0.1%3A10911"), { place: "cluster", item: "127.0.0.1:10911" });
  assert.deepEqual(parseRoute("#place=commands&command=topicStatus&flags=topic%3Da"), {
    place: "commands",
    command: "topicStatus",
    flags: "topic=a",
  });
});

test("only a console URL without a deployment shows the server's cluster", () => {
  for (const fragment of ["", "#place=map&topic=a", "#topic=a", "#place=clients", "#place=topics&mode="])
    assert.ok(!isPlayground(parseRoute(fragment)), fragment);
  for (const place of ["editor", "storage", "lab", "learn", "learn&lesson=storage", "welcome", "manual", "map&mode=x"])
    assert.ok(isPlayground(parseRoute(`#place=${place}`)), place);
});

test("a route survives its URL, whatever its values contain", () => {
  const route = { place: "groups", item: "%DLQ%a|b", q: "a&b=c #+订单" } as const;
  assert.deepEqual(parseRoute(formatRoute(route)), route);
  assert.equal(formatRoute({ place: "topics", topic: undefined, q: "" }), "#place=topics");
});

test("the token never becomes part of a route (SEC-11)", () => {
  assert.equal(formatRoute(parseRoute("#token=secret&place=lab")), "#place=lab");
});

test("a shell reads each quoted word as it was given", () => {
  const words = ["plain", "", "two words", "it's", "$(id) `id` !x", "line\nbreak's \\n", "\u202Egpj", "订单", "~", "*"];
  const printed = execFileSync("bash", ["-c", `printf '%s\\0' ${words.map(quote).join(" ")}`], { encoding: "utf8" });
  assert.deepEqual(printed.split("\0").slice(0, -1), words);
  assert.ok(!quote("\u202Egpj").includes("\u202E"));
  assert.equal(commandLine(["topic", false, ["--perm", 4], null, "a b"]), "skylark topic --perm 4 'a b'");
});
