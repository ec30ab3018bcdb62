// Action buttons. Each opens a confirmation that names the action, the unit, the platform and the equivalent command. The result
// appears on the button and in a notice, with the reason for a failure, and one entry for each of several units.

import { Fault, exactly, get, isLost, known, nodeOf, on, post, withoutNode } from "./connection.js";
import { capital, command, count, h, linkTo, many, say, short } from "./parts.js";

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
const SETTLE_MS = 400; // so that a double click does not confirm the dialog
const NAMED_MAX = 5;
const LISTED_MAX = 500;
const WAIT_S = 20;
const TRIES = 30; // while the console is unavailable
const DONE_MS = 8000;
const FAILURES = { 403: "not allowed", 408: "timed out", 409: "conflict", 503: "unavailable", 504: "timed out" };

const results = new Map(); // by command: `{ kind, word, box }` of a button's last action, while its notice is open
let pressed = ""; // the command of the button that owns the next dialog or notice

const wordFor = ({ status, code, timedOut }) => (timedOut ? "timed out" : code === "no_answer" ? "no response" : FAILURES[status] ?? (status >= 500 ? "server error" : "refused"));

function setResult(line, result) {
  if (!line) return;
  if (result) results.set(line, result);
  else results.delete(line);
  for (const element of document.querySelectorAll("button[data-action]")) {
    if (element.dataset.action !== line) continue;
    if (result) Object.assign(element.dataset, { result: result.word, kind: result.kind });
    else for (const name of ["result", "kind"]) delete element.dataset[name];
  }
}

const newId = () => `console-${Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;

const RESPONSES = /^hw alert (ack|note|silence|unsilence)\b/;

/** Why the action with this command line is currently disabled; empty if it is not. */
function obstacle(line) {
  if (isLost()) return "The connection to the console is lost.";
  if (known.away) return "The platform is not responding.";
  const role = known.me?.role;
  if (role === "operator" || role === "admin") return "";
  if (role === "responder") return RESPONSES.test(line) ? "" : "You can only acknowledge and silence alerts.";
  return "You have read-only access. Log in as an operator to make changes.";
}

/** Update all action buttons after the connection state has changed. */
export function updateButtons() {
  for (const button of document.querySelectorAll("button[data-action]")) {
    const reason = obstacle(button.dataset.action) || button.dataset.refused;
    button.disabled = Boolean(reason);
    button.title = reason || button.dataset.action;
  }
}

/** An action button. `line` is the equivalent command, and `refused` the reason why the platform would reject it. */
export function button(label, line, press, { refused = "", ...more } = {}) {
  const reason = obstacle(line) || refused;
  const { word, kind } = results.get(line) ?? {};
  return h("button", { type: "button", "data-action": line, "data-result": word, "data-kind": kind, "data-refused": refused || null, title: reason || line, disabled: Boolean(reason), ...more,
    onclick: (event) => { pressed = line; press(event); } }, label);
}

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
function named(targets) {
  if (targets.length <= NAMED_MAX) return targets.map(short).join(", ");
  return `${targets.slice(0, NAMED_MAX).map(short).join(", ")} and ${targets.length - NAMED_MAX} more`;
}

/** Confirm an action, and perform it. */
export function ask(verb, names) {
  const targets = names.map(exactly);
  const subject = nameOf(targets);
  if (verb === "run" && targets.length === 1) { askToRun(targets[0]); return; }
  const [title, label] = verb === "cancel" ? [`Cancel queued runs of ${subject}`, "Cancel queued runs"] : [`${capital(verb)} ${subject}`, capital(verb)]; // distinct from the dialog's own Cancel button
  const lockout = ["stop", "hold"].includes(verb) && targets.some((name) => withoutNode(name) === HTTPS_RELAY)
    && h("p", { class: "cause bad" }, "This takes the console's HTTPS address offline for everyone. Restoring it requires a shell on the server.");
  confirm({ title, label, text: VERBS[verb][0], body: [targets.length > 1 && h("p", {}, named(targets)), lockout], line: command(commandOf(verb, targets)) },
    () => carryOut({ verb, targets }, subject));
}

/** Split arguments as a shell does: `--day 'last monday'` is two. */
const wordsOf = (text) => [...text.matchAll(/(?:[^\s'"]+|'[^']*'|"[^"]*")+/g)].map(([word]) => word.replace(/'([^']*)'|"([^"]*)"/g, "$1$2"));

/** Confirm a task's run, with optional extra arguments. */
function askToRun(name) {
  let words = [];
  const line = h("div", {}, command(commandOf("run", [name])));
  const field = h("details", {}, h("summary", {}, "With arguments"), h("label", {}, "Extra arguments for this run", h("input", { autocomplete: "off", spellcheck: "false", oninput: (event) => {
    words = wordsOf(event.currentTarget.value);
    line.replaceChildren(command(`${commandOf("run", [name])}${words.length ? ` -- ${shellLine(words)}` : ""}`));
  } })));
  confirm({ title: `Run ${short(name)}`, label: "Run", text: VERBS.run[0], body: field, line }, () => carryOut({ verb: "run", targets: [name], ...(words.length && { args: { arguments: words } }) }, short(name)));
}

/** A button that repeats a failed run with the same records, files or arguments. */
export function runAgain(unit, failed) {
  const [name, run] = [exactly(unit), withoutNode(failed)];
  const line = `hw run ${short(name)} --again ${short(run)}`;
  return button("Run again", line, () => confirm({ title: `Run ${short(name)} again`, label: "Run again", text: `The new run receives the same records, files, arguments and scheduled time as ${short(run)}.`, line: command(line) },
    () => carryOut({ verb: "run", targets: [name], args: { again: run } }, short(name))), { class: "small", "aria-label": `Run again: ${short(run)}` });
}

/** Show a confirmation dialog, whose `body` may contain fields, and call `then` on confirmation. Returns a function that sets
 *  whether the input is incomplete. */
export function confirm({ title, label, text, body, line }, then) {
  const place = [document.getElementById("platform").textContent, !known.nodes.length && known.host].filter(Boolean).join(" on ");
  const yes = h("button", { class: "first", value: "yes", disabled: true }, label);
  let settled = false, missing = false;
  const asker = pressed;
  pressed = "";
  const dialog = h("dialog", { "aria-label": title, onclose: () => {
    pressed = asker;
    if (dialog.returnValue === "yes") then();
    pressed = "";
    dialog.remove();
  } },
  h("form", { method: "dialog" }, h("h2", {}, `${title}?`), body, h("p", { class: "soft" }, `${text} Platform: ${place}.`), line,
    h("div", { class: "tools end" }, h("button", { type: "button", onclick: () => dialog.close("no") }, "Cancel"), yes)));
  document.body.append(dialog);
  dialog.showModal();
  const field = [...dialog.querySelectorAll("input, select")].find((input) => input.checkVisibility());
  field?.focus();
  setTimeout(() => { settled = true; yes.disabled = missing; if (!field) yes.focus(); }, SETTLE_MS);
  return (isMissing) => { missing = isMissing; yes.disabled = missing || !settled; };
}

/** Resolves at the next login. */
const loggedIn = () => new Promise((done) => { const end = on("state", () => { if (known.me) { end(); done(); } }); });

/** Retry a request across brief outages and an expired session, so that the user's input is not lost. */
async function patiently(call, progress) {
  for (let tries = 1; ; tries++) {
    try {
      return await call();
    } catch (fault) {
      if (fault.status === 401) { await loggedIn(); continue; }
      if (fault.code !== "no_answer" || tries >= TRIES) throw fault;
      progress?.retries(fault);
      await new Promise((done) => setTimeout(done, 1000));
    }
  }
}

/** Submit `{ verb, targets, args }` and report the outcome. A request without targets applies to all nodes. */
export async function carryOut(wanted, subject) {
  const title = `${capital(wanted.verb)} ${subject}`;
  const progress = notice(`${title} …`);
  const body = { id: newId(), ...wanted }; // the ID makes retries idempotent
  try {
    let request = await patiently(() => post(`v1/requests${known.nodes.length && !wanted.targets.length ? "?node=every" : ""}`, body), progress);
    const missed = (request.unreachable ?? []).map((node) => node.reason).join("; ");
    const several = request.targets.length > 1;
    while (request.status === "open") {
      [request] = (await patiently(() => get(`v1/requests/${request.id}?wait=${several ? 2 : WAIT_S}`), progress)).requests;
      if (several && request.status === "open") progress.busy(`${title}: ${count((await resultsOf(request)).filter((result) => result.status !== "open").length)} done …`);
    }
    if (missed) progress.fail(`${title}: some nodes were unreachable`, missed);
    else if (several) tellEach(progress, wanted.verb, title, await resultsOf(request), request);
    else if (request.status === "failed") progress.fail(`${title}: failed`, short(request.result));
    else progress.done(`${wanted.targets.length ? subject : capital(subject)} ${VERBS[wanted.verb][1]}`, short(request.result));
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    progress.fail(`${title}: ${fault.message}`, fault.hint, fault);
  }
}

/** Make a change, and show its outcome. `change` resolves to the text for a success. */
export async function report(title, change) {
  const progress = notice(`${title} …`);
  try {
    progress.done(await change());
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    progress.fail(`${title}: ${fault.message}`, fault.hint, fault);
  }
}

/** Wait for a request to finish, and return it. */
export async function outcome(id, progress) {
  for (;;) {
    const { requests: [request] } = await patiently(() => get(`v1/requests/${id}?wait=${WAIT_S}`), progress);
    if (request.status !== "open") return request;
  }
}

const resultsOf = async ({ id }) => (await patiently(() => get(`v1/requests/${id}/targets`))).targets;

/** Show one result for each unit, failures first. */
function tellEach(progress, verb, title, results, request) {
  const failed = results.filter((result) => result.status === "failed");
  const rows = [...failed, ...results.filter((result) => result.status !== "failed")].slice(0, LISTED_MAX);
  const list = h("details", { open: failed.length > 0 }, h("summary", {}, "Results by unit"), h("ul", { class: "plain results" }, rows.map((result) =>
    h("li", {}, h("a", { href: linkTo(result.instance) }, short(result.instance)), h("span", { class: result.status === "failed" && "bad" }, short(result.text).replace(`${short(result.instance)} `, ""))))));
  const again = failed.length > 0 && button("Try again", commandOf(verb, failed.map((result) => result.instance)), () => ask(verb, failed.map((result) => result.instance)), { class: "small" });
  const text = failed.length ? `${count(results.length - failed.length)} done, ${count(failed.length)} failed` : `all ${count(results.length)} done`;
  if (failed.length || request.status === "failed") progress.fail(`${title}: ${text}`, [list, again]);
  else progress.done(`${title}: ${text}`, list);
}

/** Show a notice, and a status on the button that was pressed. Failures and lists stay until they are dismissed. */
export function notice(text) {
  const box = h("div", { class: "notice" });
  const line = pressed;
  pressed = "";
  const mark = (kind, word) => { if (box.isConnected && results.get(line)?.box === box) setResult(line, { kind, word, box }); }; // a later action may own the button
  const close = () => { box.remove(); if (results.get(line)?.box === box) setResult(line, null); };
  const show = (kind, title, more) => {
    box.className = `notice ${kind}`;
    box.replaceChildren(h("strong", {}, title), more ? h("div", { class: "more" }, more) : "",
      h("button", { type: "button", class: "quiet close", "aria-label": "Close", onclick: close }, "×"));
    say(title);
  };
  show("busy", text);
  document.getElementById("notices").append(box);
  setResult(line, { kind: "busy", word: "working", box });
  return {
    busy: (title) => show("busy", title),
    retries: (fault) => mark("busy", `${wordFor(fault)} …`),
    done: (title, more) => { show("good", title, more); mark("good", "done"); if (!(more instanceof Element)) setTimeout(close, DONE_MS); },
    fail: (title, more, fault) => { show("bad", title, more); mark("bad", fault ? wordFor(fault) : "failed"); },
  };
}
