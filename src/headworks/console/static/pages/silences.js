// Active and planned silences.

import { alertTabs, incomplete } from "../alerts.js";
import { badge, h, head, nothing, panel, searchField, shownId, time } from "../parts.js";
import { endSilence, silence } from "../silence_dialog.js";

const row = (entry, done) => h("article", { class: "alert", "data-key": entry.id },
  h("div", { class: "what" }, h("b", {}, shownId(entry.pattern)),
    h("p", { class: "meta" }, entry.state === "pending" ? badge("idle", "planned") : badge("held", entry.state), h("span", {}, time(entry.from_at), " to ", time(entry.until_at)), h("span", {}, entry.by)), entry.note && h("p", {}, entry.note)),
  h("div", { class: "tools" }, endSilence(entry, done)));

export async function page(view) {
  view.refresh({ every_s: 5 });
  const search = view.query.filter ?? "";
  const response = await view.get(`v1/silences?${new URLSearchParams({ search })}`), done = () => view.draw();
  return [head("Silences", "Silenced alerts stay visible, but notify nobody.", alertTabs("silences")), incomplete(response),
    panel("Active and planned", h("div", { class: "tools" }, searchField(view, "Search silences", "Search"), silence({}, done)),
      response.silences.length ? response.silences.map((entry) => row(entry, done)) : search ? nothing("No matching silences.") : nothing("No silences.", ["Add one before planned maintenance. To silence a whole line or site, filter the ", h("a", { href: "#/devices" }, "devices"), " by its label."]))];
}
