// Past, skipped and upcoming runs, with one row for each unit on a common time axis.

import { exactly, now } from "../connection.js";
import { chips, command, count, h, head, linkTo, many, nothing, panel, short, span, time, when, zone } from "../parts.js";
import { about, pauseAll, pauseOf, pauseOfAll } from "../pauses.js";

const RANGES = { 1: "± 1 h", 3: "± 3 h", 12: "± 12 h", 24: "± 24 h" };
const TICKS_S = { 1: 1800, 3: 3600, 12: 14400, 24: 28800 };
const WORDS = { done: "ran", failed: "failed", stopped: "was stopped", skipped: "did not run", running: "has been running since", plan: "scheduled" };
const hovers = matchMedia("(hover: hover)");
const HINT = hovers.matches ? "Hover over a run for details; click to open its unit." : "Tap a run for details.";
const MISSED_MAX = 50;
const UPCOMING_MAX = 20;
const hhmm = (at) => when(at).replace(/:\d\d$/, "");

/** A run in one sentence. */
function sentence(unit, one) {
  const times = one.count > 1 ? `${count(one.count)} times, the first at ${hhmm(one.at)}` : when(one.at);
  const rest = { done: ` for ${span(one.until - one.at)}`, running: ` (${span(now() - one.at)})`, failed: `: ${one.text}`, stopped: `: ${one.text}`, skipped: `: ${one.text}` };
  return short(one.result === "plan" ? `${unit}: scheduled for ${when(one.at)}, in ${span(one.at - now())} (${one.trigger})` : `${unit} ${WORDS[one.result]} ${times}${one.count > 1 && one.result === "done" ? "" : rest[one.result]}`);
}

/** The marks of a row in time order. Scheduled runs less than `step_s` apart would overlap. */
function marksOf(row, step_s) {
  const planned = [];
  for (const one of row.planned) if (!planned.length || one.at - planned.at(-1).at > step_s) planned.push(one);
  return [...row.past, ...planned.map((one) => ({ ...one, until: one.at, count: 1, result: one.suppressed ? "skipped" : "plan", text: one.suppressed }))];
}

/** Arrow keys move between a unit's runs; only one of them is in the tab order. */
function move(event) {
  const marks = [...event.currentTarget.querySelectorAll(".mark")];
  const step = { ArrowRight: 1, ArrowLeft: -1, Home: -1e9, End: 1e9 }[event.key];
  if (!step) return;
  event.preventDefault();
  marks[Math.max(0, Math.min(marks.length - 1, marks.indexOf(event.target) + step))]?.focus();
}

function axis({ since, until, units }, ticks, tell) {
  const length = until - since;
  const left = (at) => ({ left: `${((Math.max(at, since) - since) / length) * 100}%` });
  const lines = () => [ticks.map((at) => h("span", { class: "tick", style: left(at) })), h("span", { class: "now", style: left(now()) })];
  const mark = (unit, one, first) => {
    const text = sentence(unit, one);
    const show = () => tell(text, unit);
    const open = () => { if (hovers.matches) location.hash = linkTo(unit); else show(); }; // on a touch screen, a tap shows the details
    const wide = ["done", "running", "stopped"].includes(one.result) ? Math.min(until, one.until) - Math.max(since, one.at) : 0;
    return h("button", { type: "button", "data-key": `${one.result} ${Math.round(one.at)}`, class: `mark ${one.result}`, tabindex: first ? "0" : "-1", "aria-label": text, onfocus: show, onclick: open, onmouseenter: show,
      style: { ...left(one.at), ...(wide > 0 ? { width: `${(wide / length) * 100}%` } : {}) } });
  };
  return h("div", { class: "axis" },
    h("div", { class: "row scale", "aria-hidden": "true" }, h("span"), h("div", { class: "track" },
      ticks.filter((at) => Math.abs(at - now()) > length * 0.06).map((at) => h("span", { class: "hour num", style: left(at) }, hhmm(at).slice(-5))), h("span", { class: "now", style: left(now()) }))),
    units.map((row) => h("div", { class: "row", "data-key": row.unit }, h("a", { href: linkTo(row.unit), title: short(row.unit) }, short(row.unit)),
      h("div", { class: "track", role: "group", "aria-label": `Runs of ${short(row.unit)}`, onkeydown: move }, lines(), marksOf(row, length / 200).map((one, at) => mark(row.unit, one, at === 0)),
        row.more_at && h("span", { class: "more", style: left(row.more_at) })))));
}

/** Merge consecutive scheduled times that were skipped for the same reason. */
function together(runs) {
  const found = [];
  for (const one of runs) {
    const last = found.at(-1);
    if (last && one.result === "skipped" && last.result === "skipped" && last.text === one.text) Object.assign(last, { until: one.until, count: last.count + one.count });
    else found.push({ ...one });
  }
  return found;
}

/** Runs that did not happen as scheduled, newest first. */
function missed(units) {
  const found = units.flatMap((row) => together(row.past.filter((one) => ["failed", "skipped"].includes(one.result))).map((one) => ({ ...one, unit: row.unit })));
  found.sort((a, b) => b.until - a.until);
  const help = (one) => (one.result === "failed" ? `hw logs ${short(one.run || one.unit)}` : `hw run ${short(one.unit)}`);
  return panel("Failed and skipped runs", command("hw events --kind ScheduleSkipped --kind RunFailed"), found.length
    ? [h("div", { class: "wide" }, h("table", {},
      h("thead", {}, h("tr", {}, h("th", {}, "Scheduled"), h("th", {}, "Unit"), h("th", {}, "Result"), h("th", { class: "off" }, "Reason"), h("th", { class: "off" }, ""))),
      h("tbody", {}, found.slice(0, MISSED_MAX).map((one) => h("tr", { "data-key": `${one.unit} ${one.result} ${one.at}` }, h("td", { class: "num" }, time(one.at, hhmm(one.at))),
        h("td", {}, h("a", { href: linkTo(one.unit) }, short(one.unit)), h("span", { class: "under" }, short(one.text))),
        h("td", { class: one.result === "failed" ? "bad" : "warn" }, WORDS[one.result], one.count > 1 && ` ${count(one.count)} times`),
        h("td", { class: "say off" }, short(one.text)), h("td", { class: "n off" }, command(help(one)))))))),
    found.length > MISSED_MAX && h("footer", { class: "soft small" }, `and ${count(found.length - MISSED_MAX)} more; choose a shorter range`)]
    : nothing("No failed or skipped runs."));
}

/** The next run of each of these units (default: all), even beyond the displayed range. */
async function upcoming(view, units) {
  const names = units.map((row) => `&name=${encodeURIComponent(exactly(row.unit))}`).join("");
  const { firings: next } = await view.get(`v1/next?each=1&count=${UPCOMING_MAX}${names}`);
  return panel("Upcoming runs", command("hw next"), next.length ? h("ol", { class: "list" }, next.map((one) =>
    h("li", { "data-key": one.unit }, time(one.at, hhmm(one.at)), h("span", {}, h("a", { href: linkTo(one.unit) }, short(one.unit)), ` in ${span(Math.max(0, one.at - now()))}`, h("span", { class: "soft" }, `, ${one.trigger}`)))))
    : nothing(pauseOfAll() ? "All schedules are paused." : "No upcoming runs."));
}

export async function page(view) {
  view.refresh({ events: true, every_s: 15 });
  const hours = RANGES[view.query.range] ? Number(view.query.range) : innerWidth < 600 ? 1 : 3;
  const word = view.query.filter ?? "";
  const found = await view.get(`v1/schedule?since=${now() - hours * 3600}&until=${now() + hours * 3600}&filter=${encodeURIComponent(word)}`);
  const readout = view.keep("readout", () => h("p", { class: "small soft", role: "status" }, HINT));
  const search = view.keep("search", () => h("input", { type: "search", value: word, placeholder: "Name", "aria-label": "Filter units",
    oninput: (event) => { view.set({ filter: event.currentTarget.value.trim() }); view.soon(); } }));
  const tools = [pauseAll(), search, chips("Time range", RANGES, String(hours), (range) => { view.set({ range }); view.draw(); })];
  if (!found.units.length) {
    return [head("Schedule", "", ...(word ? tools : [])), h("section", { class: "panel" }, word ? nothing(`No scheduled unit has '${word}' in its name.`)
      : nothing("No schedules.", "Give a task a trigger, such as {every: 10m} or {cron: \"0 6 * * *\"}.", "hw explain trigger"))];
  }
  const ticks = [];
  for (let at = Math.ceil(found.since / TICKS_S[hours]) * TICKS_S[hours]; at < found.until; at += TICKS_S[hours]) ticks.push(at);
  const single = found.units.filter((row) => pauseOf(row.unit) && !pauseOf(row.unit).everything);
  const more = found.units.some((row) => row.more_at);
  return [
    head("Schedule", found.count > found.units.length ? `The first ${found.units.length} of ${many(found.count, "unit")}. Filter by name to see others.` : "", ...tools),
    h("section", { class: "panel" }, axis(found, ticks, (text, unit) => { readout.replaceChildren(text, " ", h("a", { href: linkTo(unit) }, "Open")); }),
      h("footer", { class: "head" }, readout, h("div", { class: "legend" }, ["done", "failed", "skipped", "plan"].map((kind) => h("span", {}, h("i", { class: `mark ${kind}` }), WORDS[kind])),
        more && h("span", {}, h("i", { class: "dots" }), "further runs"), h("span", {}, `Time zone: ${zone(now())}`))),
      !pauseOfAll() && single.length > 0 && h("footer", { class: "small" }, h("b", {}, "Paused: "), single.map((row, at) => h("span", {}, at > 0 && "; ", h("a", { href: linkTo(row.unit) }, short(row.unit)), about(pauseOf(row.unit))))),
      found.known_since > found.since + 1 && h("footer", { class: "soft small" }, `Runs before ${when(found.known_since)} are omitted because there are too many to show. `, command("hw events"))),
    h("div", { class: "two" }, missed(found.units), await upcoming(view, word ? found.units : [])),
  ];
}
