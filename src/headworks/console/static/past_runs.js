// Backfills a task for past scheduled times, after listing them.

import { button, carryOut, confirm } from "./actions.js";
import { Fault, exactly, get, now } from "./connection.js";
import { command, h, many, short, time } from "./parts.js";
import { instant, timeField, timeWord, typed } from "./times.js";

const MOST = 999; // in one request
const LISTED_MAX = 100;

/** A button for a task with a schedule. */
export const runForPast = (name) => button("Backfill …", `hw backfill ${short(exactly(name))}`, () => ask(exactly(name)));

function ask(name) {
  const range = { first: instant(typed(now() - 86400)), last: instant(typed(now())) };
  let turn = 0;
  const preview = h("div", { role: "status" });
  const line = h("div", {});
  const fields = h("div", { class: "between" }, timeField("From", range.first, (at) => { range.first = at; look(); }), timeField("Until", range.last, (at) => { range.last = at; look(); }));
  const setMissing = confirm({ title: `Backfill ${short(name)}`, label: "Run", text: "The task runs once for each of these times, in order. Each run receives its scheduled time.", body: [fields, preview], line },
    () => carryOut({ verb: "backfill", targets: [name], args: { ...range } }, short(name)));

  async function look() {
    const mine = ++turn;
    setMissing(true);
    if (range.first === null || range.last === null || range.first > range.last) { preview.replaceChildren("Choose a start time and a later end time."); return; }
    line.replaceChildren(command(`hw backfill ${short(name)} ${timeWord(range.first)} ${timeWord(range.last)}`));
    try {
      const { firings } = await get(`v1/next?${new URLSearchParams({ name, since: range.first, until: Math.min(range.last, now()), count: MOST + 1, suppressed: 1 })}`);
      if (mine !== turn) return;
      const times = [...new Set(firings.map((firing) => firing.at))];
      preview.replaceChildren(listed(times));
      setMissing(!times.length || times.length > MOST);
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      if (mine === turn) preview.replaceChildren(h("p", { class: "bad" }, fault.message, " ", fault.hint));
    }
  }
  look();
}

function listed(times) {
  if (!times.length) return h("p", {}, "No runs are scheduled in this range.");
  if (times.length > MOST) return h("p", { class: "bad" }, `This range contains more than ${MOST} runs. Choose a shorter one.`);
  return h("div", {}, h("p", {}, h("b", {}, `${many(times.length, "run")}:`)), h("ol", { class: "plain preview", tabindex: "0", "aria-label": "Times" }, times.slice(0, LISTED_MAX).map((at) => h("li", { class: "num" }, time(at))),
    times.length > LISTED_MAX && h("li", {}, `and ${times.length - LISTED_MAX} more`)));
}
