import { defineStrings } from "../../i18n/strings.ts";
import { MAX_LINK_LENGTH, MAX_SCRIPT_BYTES } from "../../script/link.ts";

const [KIB, LENGTH] = [MAX_SCRIPT_BYTES >> 10, MAX_LINK_LENGTH.toLocaleString("en-US")];

export const s = defineStrings({
  en: {
    title: "Editor",
    script: "Script",
    origins: { draft: "Your script", shared: "Shared script" },
    picker: "Drafts and examples",
    drafts: "Your drafts",
    examples: "Examples",
    draftTitle: (original: string, time: string): string => `Draft: ${original} (${time})`,
    deleteDraft: "Delete draft",
    deleteText: (title: string): string => `This permanently deletes "${title}" from this browser.`,
    conflict: "Another tab has changed this draft, so your version continues as a new draft.",
    run: "Run",
    stop: "Stop",
    share: "Share",
    shareText: "This link contains the deployment mode and the script, but no messages.",
    output: "Output",
    idle: "Write JavaScript or TypeScript, and press Run or Ctrl+Enter. Ctrl+Space lists completions.",
    starting: "Starting…",
    lastLines: (count: number): string => `Only the last ${count} lines are shown.`,
    line: (line: number): string => `line ${line}`,
    unsaved: "Browser storage is full, so your script will not survive a reload. Copy it elsewhere.",
    untrusted:
      "This script came from a link, and runs only when you press Run. It can read and change the demo cluster, but has no network access.",
    errors: {
      missing: "This browser does not have that draft. To open a script in another browser, use Share.",
      damaged: "The script in this link is damaged or cut off. Ask for the complete link, or choose an example.",
      oversized: `The script is too large for a link, which holds ${KIB} KiB of code in at most ${LENGTH} characters. Shorten it, or share it as a file.`,
    },
  },
  zh: {
    title: "代码编辑器",
    script: "脚本",
    origins: { draft: "我的脚本", shared: "分享的脚本" },
    picker: "草稿和示例",
    drafts: "我的草稿",
    examples: "示例",
    draftTitle: (original, time) => `草稿：${original}（${time}）`,
    deleteDraft: "删除草稿",
    deleteText: (title) => `将从此浏览器中永久删除“${title}”。`,
    conflict: "另一个标签页已修改此草稿，你的版本已另存为新草稿。",
    run: "运行",
    stop: "停止",
    share: "分享",
    shareText: "链接包含部署模式和脚本，不包含消息。",
    output: "输出",
    idle: "编写 JavaScript 或 TypeScript，然后点击“运行”或按 Ctrl+Enter。按 Ctrl+Space 可列出补全项。",
    starting: "正在启动…",
    lastLines: (count) => `仅显示最后 ${count} 行。`,
    line: (line) => `第 ${line} 行`,
    unsaved: "浏览器存储已满，刷新后脚本会丢失，请另行保存。",
    untrusted: "此脚本来自链接，点击“运行”后才会执行。它可以读写演示集群，但无法访问网络。",
    errors: {
      missing: "此浏览器中没有该草稿。如需在其他浏览器中打开脚本，请使用“分享”。",
      damaged: "链接中的脚本已损坏或被截断。请重新获取完整链接，或选择一个示例。",
      oversized: `脚本过大。链接最多容纳 ${KIB} KiB 代码，且不超过 ${LENGTH} 个字符。请精简脚本，或改用文件分享。`,
    },
  },
});
