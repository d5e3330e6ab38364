import { defineStrings } from "../../i18n/strings.ts";

export const s = defineStrings({
  en: {
    contents: "Contents",
    outline: "On this page",
    neighbors: "Adjacent pages",
    previous: "Previous",
    next: "Next",
    openInEditor: "Open in the editor",
    missing: "The manual has no such page. Choose one from the contents, or search for it.",
  },
  zh: {
    contents: "目录（英文）",
    outline: "本页内容",
    neighbors: "相邻页面",
    previous: "上一页",
    next: "下一页",
    openInEditor: "在编辑器中打开",
    missing: "手册中没有这一页。请从目录中选择，或使用搜索。",
  },
});
