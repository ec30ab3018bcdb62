// Backfills a task for past scheduled times, after listing them.

import { act, button } from "./act.js";
import { carryOut } from "./actions.js";
import { Fault, exactly, get, now } from "./connection.js";
import { h, many, short, time } from "./parts.js";
import { instant, timeField, timeWord, typed } from "./times.js";

const MOST = 999; // in one request
const LISTED_MAX = 100;

/** A button for a task with a schedule. */
export const runForPast = (name) => button("Backfill …", `hw backfill ${short(exactly(name))}`, () => ask(exactly(name)));

function ask(name) {
  const range = { first: instant(typed(now() - 86400)), last: instant(typed(now())) };
  const fields = h("div", { class: "between" }, timeField("From", range.first, (at) => { range.first = at; }), timeField("Until", range.last, (at) => { range.last = at; }));
  async function load({ first, last }) {
    if (first === null || last === null || first > last) throw new Fault({ message: "Choose a start time and a later end time." });
    const { firings } = await get(`v1/next?${new URLSearchParams({ name, since: first, until: Math.min(last, now()), count: MOST + 1, suppressed: 1 })}`);
    return { node: listed([...new Set(firings.map((firing) => firing.at))]), value: { first, last } };
  }
  act({ title: `Backfill ${short(name)}`, label: "Run", text: "The task runs once for each of these times, in order. Each run receives its scheduled time.", fields, preview: { input: () => ({ ...range }), load },
    line: () => `hw backfill ${short(name)} ${[range.first, range.last].map((at) => (at === null ? "TIME" : timeWord(at))).join(" ")}`,
    run: (attempt) => carryOut(attempt, { verb: "backfill", targets: [name], args: attempt.previewed }, short(name)) });
}

function listed(times) {
  if (!times.length) throw new Fault({ message: "No runs are scheduled in this range." });
  if (times.length > MOST) throw new Fault({ message: `This range contains more than ${MOST} runs. Choose a shorter one.` });
  return h("div", {}, h("p", {}, h("b", {}, `${many(times.length, "run")}:`)), h("ol", { class: "plain preview", tabindex: "0", "aria-label": "Times" }, times.slice(0, LISTED_MAX).map((at) => h("li", { class: "num" }, time(at))),
    times.length > LISTED_MAX && h("li", {}, `and ${times.length - LISTED_MAX} more`)));
}
