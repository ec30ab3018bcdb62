// The history of events and requests.

import { shellLine } from "../actions.js";
import { known, loadNames, now } from "../connection.js";
import { capital, chips, command, count, eventText, h, head, isRequest, linkTo, many, marked, nothing, say, searchField, short, span, time } from "../parts.js";
import { changeHistory } from "./changes.js";
import { Table } from "../table.js";

const FIRST = 500;
const MOST = 100_000; // per response
// Filter categories; docs/reference/events.md lists all kinds.
const KINDS = {
  problems: ["AlertRaised", "AlertRepeated", "RunFailed", "RunDegraded", "WatchdogMissed", "LimitReached", "GaveUp", "StartSkipped", "StartDropped", "StopEscalated", "ScheduleSkipped", "FinishMissed", "DataMissing", "RequestFailed", "BootLost", "HealthFailed", "HealthDegraded", "UpgradeFailed", "RolledBack"],
  changes: ["Changed", "Requested", "RequestDone", "RequestFailed", "ConfigApplied", "PlatformStarted", "ShutdownBegan", "TriggersPaused", "TriggersResumed", "GroupMoved", "AlertTaken", "UpgradeStarted", "UpgradeDone", "RolledBack"],
};
const BAD = new Set(KINDS.problems);
const SHOWN = { all: "All events", problems: "Problems", changes: "Changes", requests: "Requests", history: "Audit" };

const unitLink = (name, words) => (known.names.has(name) ? h("a", { href: linkTo(name) }, marked(short(name), words)) : marked(short(name), words));

const EVENT_COLUMNS = (words) => [
  { name: "time", title: "Time", width: "148px", sort: (event) => (event.node ? event.at : event.seq), cell: (event) => time(event.at) },
  { name: "about", title: "Subject", width: "20%", cell: (event) => (isRequest(event) ? h("span", { class: "soft" }, "request ", marked(event.about, words())) : unitLink(event.about, words())) },
  { name: "kind", title: "Kind", width: "150px", wide: true, cell: (event) => h("span", { class: BAD.has(event.kind) && "bad" }, event.kind) },
  { name: "text", title: "Message", wide: true, cell: (event) => h("span", { title: event.text }, marked(eventText(event), words())) },
];

const REQUEST_COLUMNS = (words) => [
  { name: "time", title: "Time", width: "148px", sort: (request) => request.at, cell: (request) => time(request.at) },
  { name: "what", title: "Request", width: "30%", cell: (request) => [h("b", {}, request.verb), " ", request.targets.length === 1 ? unitLink(request.targets[0], words()) : marked(targets(request), words())] },
  { name: "by", title: "Requested by", width: "160px", wide: true, cell: (request) => marked(request.by, words()) },
  { name: "status", title: "Result", wide: true, cell: (request) => h("span", { class: request.status === "failed" && "bad", title: request.result }, result(request)) },
];
const targets = ({ targets: all }) => (all.length > 3 ? `${all.slice(0, 3).map(short).join(", ")} and ${all.length - 3} more` : all.map(short).join(", "));
const result = (request) => capital(short(`${request.status}${request.result ? `: ${request.result}` : ""}${request.ended_at ? `, after ${span(request.ended_at - request.at)}` : `, for ${span(now() - request.at)}`}`));

function table(view, label, columns, keyOf, under) {
  const list = new Table(view, { label, columns, keyOf, under, sort: "-time", onsort: (sort) => { list.sort = sort; view.draw(); } });
  return list;
}

async function load(view, shown) {
  const limit = view.limit ?? FIRST, search = view.query.filter ?? "";
  if (shown === "requests") {
    const { requests } = await view.get(`v1/requests?${new URLSearchParams({ all: 1, search })}`);
    return { rows: requests, line: "hw requests --all" };
  }
  const kinds = KINDS[shown] ?? [];
  const { events, more } = await view.get(`v1/events?${new URLSearchParams([["limit", limit], ["search", search], ...kinds.map((kind) => ["kind", kind])])}`);
  const line = shellLine(["hw", "events", ...kinds.flatMap((kind) => ["--kind", kind]), ...(search ? ["--search", search] : [])]);
  return { rows: events, line, hasOlder: events.length >= limit && limit < MOST, isPartial: more };
}

export async function page(view) {
  view.refresh({ events: true, every_s: 15 });
  const words = () => view.query.filter ?? "";
  const shown = SHOWN[view.query.show] ? view.query.show : "all";
  const choice = chips("Show", SHOWN, shown, (show) => { view.set({ show: show === "all" ? "" : show }); view.draw(); });
  const search = searchField(view, "Filter events", "Unit, user or text");
  if (shown === "history") return changeHistory(view, [search, choice]);
  const list = shown === "requests"
    ? view.keep("requests", () => table(view, "Requests", REQUEST_COLUMNS(words), (request) => request.id, (request) => `${request.by}: ${result(request)}`))
    : view.keep("events", () => table(view, "Events", EVENT_COLUMNS(words), (event) => `${String(event.seq).padStart(12, "0")}${event.node ?? ""}`, eventText));
  const [{ rows, line, hasOlder, isPartial }] = await Promise.all([load(view, shown), loadNames()]);
  list.show(rows);
  if (words()) say(many(rows.length, "line"));
  return [
    head("Events", isPartial ? "Only the recent history was searched. Older matches may exist." : "", command(line)),
    h("div", { class: "tools" }, search, choice),
    rows.length ? list.node : h("section", { class: "panel" }, nothing(words() || shown !== "all" ? "No matches." : "No events yet.")),
    hasOlder && h("div", {}, h("button", { type: "button", onclick: () => { view.limit = (view.limit ?? FIRST) * 4; view.draw(); } }, `Load older events (${count(rows.length)} loaded)`)),
  ];
}
