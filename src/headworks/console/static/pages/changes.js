// The change history, as a view of the Events page: who changed what, with each plan.

import { shellLine } from "../actions.js";
import { command, h, head, many, nothing, time } from "../parts.js";

const FIRST = 100;
const MOST = 10_000; // per response

const settingText = ({ key, old, new: value }) => `${key}: ${old ?? "(none)"} → ${value ?? "(none)"}${old === value ? " (changed)" : ""}`;

function planOf({ plan = [], omitted = 0 }) {
  const lines = [...plan.map(settingText), ...(omitted ? [`and ${omitted} more, which were not recorded`] : [])];
  return plan.length > 0 && [
    ...plan.filter((setting) => setting.risk).map((setting) => h("div", { class: "bad" }, `${setting.key}: ${setting.warning}`)),
    h("details", {}, h("summary", {}, `Plan: ${many(plan.length + omitted, "setting")}`), ...lines.map((line) => h("div", {}, h("code", {}, line)))),
  ];
}

function entry({ at, kind, text, node, data }) {
  const commit = data.git && `commit ${data.git.commit.slice(0, 10)}${data.git.dirty ? " with uncommitted changes" : ""}`;
  return h("li", {},
    h("div", {}, h("b", {}, data.by), " ", text),
    h("div", { class: "soft" }, time(at), " · ",
      h("span", { class: kind === "ChangeFailed" && "bad" }, [data.outcome, data.error].filter(Boolean).join(": ")),
      [commit, node && `on ${node}`].filter(Boolean).map((note) => ` · ${note}`).join("")),
    ...(planOf(data) || []));
}

export async function changeHistory(view, tools) {
  const search = view.query.filter ?? "";
  const limit = view.changesLimit ?? FIRST;
  const query = new URLSearchParams({ changes: 1, limit, search });
  const { events, unreachable = [] } = await view.get(`v1/events?${query}`);
  const entries = events.map((event) => view.keep(`change ${event.seq} ${event.node}`, () => entry(event))).reverse(); // kept, so that a plan stays open
  return [
    head("Events", "", command(shellLine(["hw", "events", "--changes", ...(search ? ["--search", search] : [])]))),
    h("div", { class: "tools" }, tools),
    unreachable.length > 0 && h("p", { class: "bad" }, `Changes made on ${unreachable.map((entry) => entry.node).join(", ")} are missing: not responding.`),
    h("section", { class: "panel" }, entries.length ? h("ul", { class: "change-history", "aria-label": "Changes" }, ...entries) : nothing(search ? "No matches." : "No changes yet.")),
    events.length >= limit && limit < MOST && h("div", {}, h("button", { type: "button", onclick: () => { view.changesLimit = limit * 4; view.draw(); } }, `Load older changes (${entries.length} loaded)`)),
  ];
}
