// The kinds of panel. To add one, extend `Panel` in a new file, and select it here.

import { TrendPanel } from "./trend_panel.js";
import { ValuePanel } from "./value_panel.js";

/** @param {import("./panel.js").PanelSpec} spec */
export function kindOf(spec) {
  return spec.trend ? TrendPanel : ValuePanel;
}
