// Keyboard shortcuts.

import { Dialog } from "./dialog.js";
import { h } from "./parts.js";

const KEYS = [
  ["/", "Filter or search"], ["↑ ↓", "Move between rows (also Page Up and Page Down)"], ["Home End", "Jump to the start or end of a list or log"],
  ["Enter", "Open the row"], ["← →", "Move between a unit's runs on the Schedule page"], ["← →", "Move the cursor of a trend; with Shift, move its range"], ["+ -", "Zoom a trend"], ["Esc", "Cancel a dialog"], ["?", "Show these shortcuts"],
];

export function showKeys() {
  if (document.querySelector("dialog[open]")) return;
  new Dialog("Keyboard", h("dl", { class: "pairs" }, KEYS.map(([key, text]) => [h("dt", {}, key.split(" ").map((name) => h("kbd", {}, name))), h("dd", {}, text)])));
}
