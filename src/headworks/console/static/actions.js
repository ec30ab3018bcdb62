// The buttons that start, stop and run units, and the quoting of commands. `act.js` has what all actions share.

import { act, button, isUnanswered } from "./act.js";
import { Fault, exactly, get, known, namesOf, nodeOf, withoutNode } from "./connection.js";
import { capital, count, h, linkTo, many, short } from "./parts.js";

// verb: [description, past tense]
const VERBS = {
  start: ["The unit runs until you stop it.", "started"],
  restart: ["The unit stops gracefully and is unavailable until it has started again.", "restarted"],
  stop: ["The unit stays stopped until you start it.", "stopped"],
  reload: ["The unit receives its reload signal.", "reloaded"],
  hold: ["The unit stops and cannot start until you release the hold.", "held"],
  unhold: ["Schedules, dependencies and operators can start the unit again.", "no longer held"],
  run: ["The task runs once, immediately.", "finished"],
  pause: ["The unit's schedules and triggers are paused until you resume them. Active runs continue.", "paused"],
  resume: ["The unit's schedules and triggers become active again.", "resumed"],
  cancel: ["Queued runs are cancelled. Active runs continue.", "has no more queued runs"],
  backfill: ["The task runs once for each scheduled time, in order.", "finished"],
};
const HTTPS_RELAY = "main/console-https";
const NAMED_MAX = 5;
const LISTED_MAX = 500;
const WAIT_S = 20;
const TRIES = 30; // while the console is unavailable

/** A button for a verb: `action("restart", ["main/web"])`. */
export const action = (verb, targets, { label = capital(verb), ...more } = {}) => button(label, commandOf(verb, targets), () => ask(verb, targets), { refused: whyLost(targets[0]), ...more });

/** Why this unit accepts no actions; empty if its node is reachable. */
const whyLost = (name = "") => (nodeOf(name)?.lost ? `Node ${nodeOf(name).name} is unreachable.` : "");

export const commandOf = (verb, targets) => `hw ${verb} ${targets.map(exactly).map(short).join(" ")}`;
/** Quote a shell argument. */
export const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
/** Join arguments into a command line, quoting where necessary. */
export const shellLine = (words) => words.map((word) => (/^[\w./:=@%+,-]+$/.test(word) ? word : word.includes("'") && !/["$`\\!]/.test(word) ? `"${word}"` : quoted(word))).join(" ");

const nameOf = (targets) => (targets.length === 1 ? short(targets[0]) : many(targets.length, "unit"));
export function named(targets) {
  if (targets.length <= NAMED_MAX) return targets.map(short).join(", ");
  return `${targets.slice(0, NAMED_MAX).map(short).join(", ")} and ${targets.length - NAMED_MAX} more`;
}

async function tasksAmong(targets) {
  const all = new Set((await namesOf({ show: "tasks" })).map(exactly)), tasks = targets.filter((name) => all.has(name));
  return { node: tasks.length > 0 && h("p", { class: "warn" }, `This also runs ${many(tasks.length, "task")} now: ${named(tasks)}.`) };
}

/** Confirm an action, and perform it. */
export function ask(verb, names) {
  const targets = names.map(exactly);
  const subject = nameOf(targets);
  if (verb === "run" && targets.length === 1) { askToRun(targets[0]); return; }
  const [title, label] = verb === "cancel" ? [`Cancel queued runs of ${subject}`, "Cancel queued runs"] : [`${capital(verb)} ${subject}`, capital(verb)]; // distinct from the dialog's own Cancel button
  const lockout = ["stop", "hold"].includes(verb) && targets.some((name) => withoutNode(name) === HTTPS_RELAY)
    && h("p", { class: "cause bad" }, "This takes the console's HTTPS address offline for everyone. Restoring it requires a shell on the server.");
  const startsTasks = ["start", "restart"].includes(verb) && targets.length > 1;
  act({ title, label, text: VERBS[verb][0], preview: startsTasks && { load: () => tasksAmong(targets) }, fields: (targets.length > 1 || lockout) && [targets.length > 1 && h("p", {}, named(targets)), lockout], line: commandOf(verb, targets),
    run: (attempt) => carryOut(attempt, { verb, targets }, subject) });
}

/** Split arguments as a shell does: `--day 'last monday'` is two. Returns null if a quote is not closed. */
function wordsOf(text) {
  const WORD = /(?:[^\s'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")+/g;
  const unquote = (_, escaped, single, double) => escaped ?? single ?? double.replace(/\\(["\\$`])/g, "$1");
  return text.replace(WORD, "").trim() ? null : (text.match(WORD) ?? []).map((word) => word.replace(/\\(.)|'([^']*)'|"((?:[^"\\]|\\.)*)"/g, unquote));
}

/** Confirm a task's run, with optional extra arguments. */
function askToRun(name) {
  const input = h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  async function load(words) {
    if (!words) throw new Fault({ message: `A quote is not closed. To pass an apostrophe, put its argument in double quotes: "o'brien".` });
    return { value: words, node: words.length > 0 && h("ol", { class: "arguments", "aria-label": "Arguments" }, words.map((word) => h("li", {}, h("code", {}, word)))) };
  }
  act({ title: `Run ${short(name)}`, label: "Run", text: VERBS.run[0],
    fields: h("details", {}, h("summary", {}, "With arguments"), h("label", {}, "Extra arguments for this run", input)),
    preview: { input: () => wordsOf(input.value), load },
    line: () => `${commandOf("run", [name])}${wordsOf(input.value)?.length ? ` -- ${shellLine(wordsOf(input.value))}` : ""}`,
    run: (attempt) => carryOut(attempt, { verb: "run", targets: [name], ...(attempt.previewed.length && { args: { arguments: attempt.previewed } }) }, short(name)) });
}

/** A button that repeats a failed run with the same records, files or arguments. */
export function runAgain(unit, failed) {
  const [name, run] = [exactly(unit), withoutNode(failed)];
  const line = `hw run ${short(name)} --again ${short(run)}`;
  return button("Run again", line, () => act({ title: `Run ${short(name)} again`, label: "Run again", text: `The new run receives the same records, files, arguments and scheduled time as ${short(run)}.`, line,
    run: (attempt) => carryOut(attempt, { verb: "run", targets: [name], args: { again: run } }, short(name)) }), { class: "small", "aria-label": `Run again: ${short(run)}` });
}

/** Read the state of an accepted request, across brief outages. */
async function patiently(path) {
  for (let tries = 1; ; tries++) {
    try {
      return await get(path);
    } catch (fault) {
      if (!(isUnanswered(fault) || fault.status === 503) || tries >= TRIES) throw new Fault({ message: "The platform has accepted the request, but its result is unknown.", hint: fault.message });
      await new Promise((done) => setTimeout(done, 1000));
    }
  }
}

/** Submit `{ verb, targets, args }` in an attempt of `act`, and return the result. A request without targets applies to all nodes. */
export async function carryOut({ id, send, progress }, wanted, subject) {
  const title = `${capital(wanted.verb)} ${subject}`;
  let request = await send(`v1/requests${known.nodes.length && !wanted.targets.length ? "?node=every" : ""}`, { id, ...wanted });
  const isIncomplete = request.unreachable?.length > 0;
  const several = request.targets.length > 1;
  progress(`${title} …`);
  while (request.status === "open") {
    [request] = (await patiently(`v1/requests/${request.id}?wait=${several ? 2 : WAIT_S}`)).requests;
    if (several && request.status === "open") progress(`${title}: ${count((await resultsOf(request)).filter((result) => result.status !== "open").length)} done …`);
  }
  if (isIncomplete) return { text: `${title}: some nodes were unreachable`, isFailure: true };
  if (several) return tellEach(wanted.verb, title, await resultsOf(request), request);
  if (request.status === "failed") return { text: `${title}: failed`, more: short(request.result), isFailure: true };
  return { text: `${wanted.targets.length ? subject : capital(subject)} ${VERBS[wanted.verb][1]}`, more: short(request.result) };
}

/** Wait for a request to finish, and return it. */
export async function outcome(id) {
  for (;;) {
    const { requests: [request] } = await patiently(`v1/requests/${id}?wait=${WAIT_S}`);
    if (request.status !== "open") return request;
  }
}

const resultsOf = async ({ id }) => (await patiently(`v1/requests/${id}/targets`)).targets;

/** Show one result for each unit, failures first. */
function tellEach(verb, title, results, request) {
  const failed = results.filter((result) => result.status === "failed");
  const rows = [...failed, ...results.filter((result) => result.status !== "failed")].slice(0, LISTED_MAX);
  const list = h("details", { open: failed.length > 0 }, h("summary", {}, "Results by unit"), h("ul", { class: "plain results" }, rows.map((result) =>
    h("li", {}, h("a", { href: linkTo(result.instance) }, short(result.instance)), h("span", { class: result.status === "failed" && "bad" }, short(result.text).replace(`${short(result.instance)} `, ""))))));
  const again = failed.length > 0 && button("Try again", commandOf(verb, failed.map((result) => result.instance)), () => ask(verb, failed.map((result) => result.instance)), { class: "small" });
  const text = failed.length ? `${count(results.length - failed.length)} done, ${count(failed.length)} failed` : `all ${count(results.length)} done`;
  return { text: `${title}: ${text}`, details: [list, again], isFailure: failed.length > 0 || request.status === "failed" };
}
