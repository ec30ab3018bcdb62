// Active and planned silences.

import { endSilence, silence } from "../alert_actions.js";
import { alertTabs, incomplete } from "../alerts.js";
import { badge, h, head, nothing, panel, short, time } from "../parts.js";

const row = (entry, done) => h("article", { class: "alert", "data-key": entry.id },
  h("div", { class: "what" }, h("b", {}, short(entry.pattern)),
    h("p", { class: "meta" }, entry.state === "pending" ? badge("idle", "planned") : badge("held", entry.state), h("span", {}, time(entry.from_at), " to ", time(entry.until_at)), h("span", {}, entry.by)), entry.note && h("p", {}, entry.note)),
  h("div", { class: "tools" }, endSilence(entry, done)));

export async function page(view) {
  view.refresh({ every_s: 5 });
  const response = await view.get("v1/silences"), done = () => view.draw();
  return [head("Silences", "Silenced alerts stay visible, but notify nobody.", alertTabs("silences")), incomplete(response),
    panel("Active and planned", silence({}, done), response.silences.length ? response.silences.map((entry) => row(entry, done)) : nothing("No silences.", ["Add one before planned maintenance. To silence a whole line or site, filter the ", h("a", { href: "#/devices" }, "devices"), " by its label."]))];
}
