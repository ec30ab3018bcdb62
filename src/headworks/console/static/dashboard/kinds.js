// The kinds of panel. To add one, extend `Panel` in a new file, and select it here.

import { BarsPanel, TablePanel } from "./report_panels.js";
import { TrendPanel } from "./trend_panel.js";
import { ValuePanel } from "./value_panel.js";

/** @param {import("./panel.js").PanelSpec} spec */
export function kindOf(spec) {
  if (spec.table) return TablePanel;
  if (spec.bars) return BarsPanel;
  return spec.trend ? TrendPanel : ValuePanel;
}
