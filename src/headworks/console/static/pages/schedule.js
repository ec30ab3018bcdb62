// Past, skipped and upcoming runs, with one row for each unit on a common time axis.

import { exactly, now } from "../connection.js";
import { chips, command, count, h, head, linkTo, many, nothing, panel, searchField, short, span, time, when, zone } from "../parts.js";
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
function sentence(unit, run) {
  const times = run.count > 1 ? `${count(run.count)} times, the first at ${hhmm(run.at)}` : when(run.at);
  const rest = { done: ` for ${span(run.until - run.at)}`, running: ` (${span(now() - run.at)})`, failed: `: ${run.text}`, stopped: `: ${run.text}`, skipped: `: ${run.text}` };
  return short(run.result === "plan" ? `${unit}: scheduled for ${when(run.at)}, in ${span(run.at - now())} (${run.trigger})` : `${unit} ${WORDS[run.result]} ${times}${run.count > 1 && run.result === "done" ? "" : rest[run.result]}`);
}

/** The marks of a row in time order. Scheduled runs less than `step_s` apart would overlap. */
function marksOf(row, step_s) {
  const planned = [];
  for (const firing of row.planned) if (!planned.length || firing.at - planned.at(-1).at > step_s) planned.push(firing);
  return [...row.past, ...planned.map((firing) => ({ ...firing, until: firing.at, count: 1, result: firing.suppressed ? "skipped" : "plan", text: firing.suppressed }))];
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
  const mark = (unit, run, first) => {
    const text = sentence(unit, run);
    const show = () => tell(text, unit);
    const open = () => { if (hovers.matches) location.hash = linkTo(unit); else show(); }; // on a touch screen, a tap shows the details
    const wide = ["done", "running", "stopped"].includes(run.result) ? Math.min(until, run.until) - Math.max(since, run.at) : 0;
    return h("button", { type: "button", "data-key": `${run.result} ${Math.round(run.at)}`, class: `mark ${run.result}`, tabindex: first ? "0" : "-1", "aria-label": text, onfocus: show, onclick: open, onmouseenter: show,
      style: { ...left(run.at), ...(wide > 0 ? { width: `${(wide / length) * 100}%` } : {}) } });
  };
  return h("div", { class: "axis" },
    h("div", { class: "row scale", "aria-hidden": "true" }, h("span"), h("div", { class: "track" },
      ticks.filter((at) => Math.abs(at - now()) > length * 0.06).map((at) => h("span", { class: "hour num", style: left(at) }, hhmm(at).slice(-5))), h("span", { class: "now", style: left(now()) }))),
    units.map((row) => h("div", { class: "row", "data-key": row.unit }, h("a", { href: linkTo(row.unit), title: short(row.unit) }, short(row.unit)),
      h("div", { class: "track", role: "group", "aria-label": `Runs of ${short(row.unit)}`, onkeydown: move }, lines(), marksOf(row, length / 200).map((run, at) => mark(row.unit, run, at === 0)),
        row.more_at && h("span", { class: "more", style: left(row.more_at) })))));
}

/** Merge consecutive scheduled times that were skipped for the same reason. */
function together(runs) {
  const merged = [];
  for (const run of runs) {
    const last = merged.at(-1);
    if (last && run.result === "skipped" && last.result === "skipped" && last.text === run.text) Object.assign(last, { until: run.until, count: last.count + run.count });
    else merged.push({ ...run });
  }
  return merged;
}

/** Runs that did not happen as scheduled, newest first. */
function missed(units) {
  const deviations = units.flatMap((row) => together(row.past.filter((run) => ["failed", "skipped"].includes(run.result))).map((run) => ({ ...run, unit: row.unit })));
  deviations.sort((a, b) => b.until - a.until);
  const help = (run) => (run.result === "failed" ? `hw logs ${short(run.run || run.unit)}` : `hw run ${short(run.unit)}`);
  return panel("Failed and skipped runs", command("hw events --kind ScheduleSkipped --kind RunFailed"), deviations.length
    ? [h("div", { class: "wide" }, h("table", {},
      h("thead", {}, h("tr", {}, h("th", {}, "Scheduled"), h("th", {}, "Unit"), h("th", {}, "Result"), h("th", { class: "off" }, "Reason"), h("th", { class: "off" }, h("span", { class: "hidden" }, "Actions")))),
      h("tbody", {}, deviations.slice(0, MISSED_MAX).map((run) => h("tr", { "data-key": `${run.unit} ${run.result} ${run.at}` }, h("td", { class: "num" }, time(run.at, hhmm(run.at))),
        h("td", {}, h("a", { href: linkTo(run.unit) }, short(run.unit)), h("span", { class: "under" }, short(run.text))),
        h("td", { class: run.result === "failed" ? "bad" : "warn" }, WORDS[run.result], run.count > 1 && ` ${count(run.count)} times`),
        h("td", { class: "say off" }, short(run.text)), h("td", { class: "n off" }, command(help(run)))))))),
    deviations.length > MISSED_MAX && h("footer", { class: "soft small" }, `and ${count(deviations.length - MISSED_MAX)} more; choose a shorter range`)]
    : nothing("No failed or skipped runs."));
}

/** The next run of each of these units (default: all), even beyond the displayed range. */
async function upcoming(view, units) {
  const names = units.map((row) => `&name=${encodeURIComponent(exactly(row.unit))}`).join("");
  const { firings: next } = await view.get(`v1/next?each=1&count=${UPCOMING_MAX}${names}`);
  return panel("Upcoming runs", command("hw next"), next.length ? h("ol", { class: "list" }, next.map((firing) =>
    h("li", { "data-key": firing.unit }, time(firing.at, hhmm(firing.at)), h("span", {}, h("a", { href: linkTo(firing.unit) }, short(firing.unit)), ` in ${span(Math.max(0, firing.at - now()))}`, h("span", { class: "soft" }, `, ${firing.trigger}`)))))
    : nothing(pauseOfAll() ? "All schedules are paused." : "No upcoming runs."));
}

export async function page(view) {
  view.refresh({ events: true, every_s: 15 });
  const hours = RANGES[view.query.range] ? Number(view.query.range) : innerWidth < 600 ? 1 : 3;
  const word = view.query.filter ?? "";
  const schedule = await view.get(`v1/schedule?since=${now() - hours * 3600}&until=${now() + hours * 3600}&filter=${encodeURIComponent(word)}`);
  const readout = view.keep("readout", () => h("p", { class: "small soft", role: "status" }, HINT));
  const tools = [pauseAll(), searchField(view, "Filter units", "Name"), chips("Time range", RANGES, String(hours), (range) => { view.set({ range }); view.draw(); })];
  if (!schedule.units.length) {
    return [head("Schedule", "", ...(word ? tools : [])), h("section", { class: "panel" }, word ? nothing(`No scheduled unit matches '${word}'.`)
      : nothing("No schedules.", "Give a task a trigger, such as {every: 10m} or {cron: \"0 6 * * *\"}.", "hw explain trigger"))];
  }
  const ticks = [];
  for (let at = Math.ceil(schedule.since / TICKS_S[hours]) * TICKS_S[hours]; at < schedule.until; at += TICKS_S[hours]) ticks.push(at);
  const single = schedule.units.filter((row) => pauseOf(row.unit) && !pauseOf(row.unit).everything);
  const more = schedule.units.some((row) => row.more_at);
  return [
    head("Schedule", schedule.count > schedule.units.length ? `The first ${schedule.units.length} of ${many(schedule.count, "unit")}. Filter by name to see others.` : "", ...tools),
    h("section", { class: "panel" }, axis(schedule, ticks, (text, unit) => { readout.replaceChildren(text, " ", h("a", { href: linkTo(unit) }, "Open")); }),
      h("footer", { class: "head" }, readout, h("div", { class: "legend" }, ["done", "failed", "skipped", "plan"].map((kind) => h("span", {}, h("i", { class: `mark ${kind}` }), WORDS[kind])),
        more && h("span", {}, h("i", { class: "dots" }), "further runs"), h("span", {}, `Time zone: ${zone(now())}`))),
      !pauseOfAll() && single.length > 0 && h("footer", { class: "small" }, h("b", {}, "Paused: "), single.map((row, at) => h("span", {}, at > 0 && "; ", h("a", { href: linkTo(row.unit) }, short(row.unit)), about(pauseOf(row.unit))))),
      schedule.known_since > schedule.since + 1 && h("footer", { class: "soft small" }, `Runs before ${when(schedule.known_since)} are omitted because there are too many to show. `, command("hw events"))),
    h("div", { class: "two" }, missed(schedule.units), await upcoming(view, word ? schedule.units : [])),
  ];
}
