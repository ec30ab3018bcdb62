// Alerts (`hw alert ls`). Reminders are sent until someone acknowledges the alert.

import { button, confirm, notice, quoted, shellLine } from "./actions.js";
import { Fault, nodeIn, post } from "./connection.js";
import { badge, command, h, short, state, time } from "./parts.js";

const NOTE_CHARS_MAX = 500;

/** Render the parts of a text between backticks as code. */
export const coded = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** The state of a problem, and its causes. For a hung or late task, the state `running` is of little interest. */
export function stateAndCauses({ found, because }) {
  const stopped = because.map((text) => text.match(/^it keeps the previous configuration: its update is stopped, because (.*)/)).find(Boolean);
  if (stopped) return [badge("trouble", "update stopped"), [stopped[1], ...because.slice(1).filter((text) => text !== stopped[0])].map(short)];
  const [, late] = because.map((text) => text.match(/^it (hangs|is late):/)).find(Boolean) ?? [];
  if (!late) return [state(found), because.map(short)];
  const reason = because.find((text) => text.startsWith(`it ${late}:`));
  return [badge("trouble", late === "hangs" ? "hung" : "late"), [reason, ...because.slice(1).filter((text) => text !== reason)].map(short)];
}

/** An alert's summary, with a button to acknowledge it or withdraw that. `done` is called after a change. */
export function care(alert, done) {
  const line = `hw alert ack ${shellLine([short(alert.about)])}`;
  const node = nodeIn(alert.about); // alerts are acknowledged on their own node
  if (node) return h("span", {}, alert.taken_by ? ["acknowledged by ", h("b", {}, alert.taken_by)] : ["raised at ", time(alert.raised_at), `; acknowledge it on ${node}`], alert.note && `: ${alert.note}`);
  if (alert.taken_by) {
    return [h("span", {}, "acknowledged by ", h("b", {}, alert.taken_by), " at ", time(alert.taken_at), alert.note && `: ${alert.note}`),
      button("Unacknowledge", `${line} --release`, () => send(alert, { release: true }, done), { class: "small" })];
  }
  return [h("span", {}, "raised at ", time(alert.raised_at)), button("Acknowledge", line, () => ask(alert, line, done), { class: "small" })];
}

function ask(alert, line, done) {
  let note = "";
  const shown = h("div", {}, command(line));
  const field = h("label", {}, "Note (visible to everyone)", h("input", { maxlength: NOTE_CHARS_MAX, oninput: (event) => {
    note = event.currentTarget.value.trim();
    shown.replaceChildren(command(note ? `${line} --note ${quoted(note)}` : line));
  } }));
  confirm({ title: `Acknowledge ${short(alert.about)}`, label: "Acknowledge", text: "Reminders stop, and other users see that you are handling the alert.", body: field, line: shown }, () => send(alert, { note }, done));
}

async function send(alert, body, done) {
  const name = short(alert.about);
  const progress = notice(`${name} …`);
  try {
    const response = await post(`v1/alerts/${encodeURIComponent(alert.about)}`, body);
    progress.done(response.taken_by ? `Acknowledged the alert for ${name}` : `The alert for ${name} is no longer acknowledged`);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    progress.fail(`${name}: ${fault.message}`, fault.hint, fault);
  }
  done();
}
