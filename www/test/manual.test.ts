import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { highlight } from "../manual-highlight.ts";
import { compilePage } from "../manual-plugin.ts";
import {
  createSearch,
  findMatches,
  parseQuery,
  type Section,
  snippet,
  splitSections,
} from "../src/views/manual/search.ts";

async function sectionsOf(page: string): Promise<readonly Section[]> {
  return splitSections(page, await compilePage(readFileSync(`../${page}.md`, "utf8"), `${page}.md`));
}

test("the search ranks the guide to a subject first", async () => {
  const files = readdirSync("../docs", { recursive: true, encoding: "utf8" });
  const pages = files.filter((file) => file.endsWith(".md")).map((file) => `docs/${file.slice(0, -3)}`);
  const sections = (await Promise.all(pages.map(sectionsOf))).flat();
  const search = createSearch(sections);
  for (const [query, page] of Object.entries({
    retention: "docs/operate/retention",
    "How do I back up?": "docs/operate/backup",
    "background job": "docs/clients/jobs",
    TLS: "docs/operate/security",
  })) {
    assert.equal(search(query)[0]?.page, page, query);
  }
  assert.ok(search("fileReservedTime").some(({ page }) => page === "docs/reference/configuration"));
  for (const query of ["", "(*", "retention zzzz"]) assert.deepEqual(search(query), [], query);
});

test("a term matches at the start of a word or of a camelCase part, with any ending", () => {
  const text = "Import listenPort, ports and a PORT. REPORT a retry.";
  const found = findMatches(text, parseQuery("port retries port")).map(([start, end]) => text.slice(start, end));
  assert.deepEqual(found, ["Port", "ports", "PORT", "retry"]);
});

test("a snippet is the plain text around the most terms", async () => {
  const filler = "Other words. ".repeat(30);
  const source = `# Title\n\n## A \`b\`\n\nDisk. ${filler}A **full** disk has \`<1 & "0"\` bytes. ${filler}`;
  const [, section] = splitSections("a", await compilePage(source, "a.md"));
  assert.deepEqual([section?.id, section?.title, section?.pageTitle], ["a-b", "A b", "Title"]);
  assert.match(snippet(section?.text ?? "", parseQuery("disk full")), /^… .{20,60}full disk has <1 & "0" bytes.* …$/);
});

test("code is highlighted in each language, and stays text", async () => {
  for (const [language, code, kind, token] of [
    ["sh", "skylark user create --type super", "literal", "--type"],
    ["ts", "const n: number = 1", "keyword", "const"],
    ["java", 'String a = "b";', "string", '"b"'],
    ["go", "func main() {}", "name", "main"],
    ["rust", "let a = 1;", "keyword", "let"],
    ["python", "a = 1 # b", "comment", "# b"],
    ["json", '{"a": true}', "literal", "true"],
    ["yaml", "a: b", "name", "a"],
    ["properties", "a.b=c", "name", "a.b"],
  ] as const) {
    assert.match(await highlight(code, language), new RegExp(`<i class=code-${kind}>${token}</i>`), language);
  }
  for (const language of ["js", "text", ""]) assert.match(await highlight('"<b>&"', language), /&lt;b>&amp;/);
});
