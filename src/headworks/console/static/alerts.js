// Who takes care of a problem. People were told of it (`hw alert ls`), and are reminded until a person takes it over.

import { button, confirm, notice, quoted, shellLine } from "./actions.js";
import { Fault, nodeIn, post } from "./connection.js";
import { badge, command, h, short, state, time } from "./parts.js";

const NOTE_CHARS_MAX = 500;

/** A sentence in which commands and files stand between backticks. */
export const coded = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** The state of a problem, and its causes in words. Of a task that hangs or is late it matters little that it runs. */
export function stateAndCauses({ found, because }) {
  const stopped = because.map((text) => text.match(/^it keeps the previous configuration: its update is stopped, because (.*)/)).find(Boolean);
  if (stopped) return [badge("trouble", "update stopped"), [stopped[1], ...because.slice(1).filter((text) => text !== stopped[0])].map(short)];
  const [, late] = because.map((text) => text.match(/^it (hangs|is late):/)).find(Boolean) ?? [];
  if (!late) return [state(found), because.map(short)];
  const reason = because.find((text) => text.startsWith(`it ${late}:`));
  return [badge("trouble", late.replace("is ", "")), [reason, ...because.slice(1).filter((text) => text !== reason)].map(short)];
}

/** An alert in a sentence, with the button that takes it over or gives it back. `done` is called after a change. */
export function care(alert, done) {
  const line = `hw alert ack ${shellLine([short(alert.about)])}`;
  const node = nodeIn(alert.about); // alerts are taken over on their node
  if (node) return h("span", {}, alert.taken_by ? [h("b", {}, alert.taken_by), " takes care of it"] : ["raised at ", time(alert.raised_at), `; take it over on ${node}`], alert.note && `: ${alert.note}`);
  if (alert.taken_by) {
    return [h("span", {}, h("b", {}, alert.taken_by), " takes care of it since ", time(alert.taken_at), alert.note && `: ${alert.note}`),
      button("Give back", `${line} --release`, () => send(alert, { release: true }, done), { class: "small" })];
  }
  return [h("span", {}, "raised at ", time(alert.raised_at)), button("Take over", line, () => ask(alert, line, done), { class: "small" })];
}

function ask(alert, line, done) {
  let note = "";
  const shown = h("div", {}, command(line));
  const field = h("label", {}, "Note, for all others", h("input", { maxlength: NOTE_CHARS_MAX, oninput: (event) => {
    note = event.currentTarget.value.trim();
    shown.replaceChildren(command(note ? `${line} --note ${quoted(note)}` : line));
  } }));
  confirm({ title: `Take over ${short(alert.about)}`, label: "Take over", text: "Others see that you take care of it, and no reminders follow.", body: field, line: shown }, () => send(alert, { note }, done));
}

async function send(alert, body, done) {
  const name = short(alert.about);
  const told = notice(`${name} …`);
  try {
    const found = await post(`v1/alerts/${encodeURIComponent(alert.about)}`, body);
    told.done(found.taken_by ? `You take care of ${name}` : `${name} waits for a person who takes care of it`);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    told.fail(`${name}: ${fault.message}`, fault.hint, fault);
  }
  done();
}
